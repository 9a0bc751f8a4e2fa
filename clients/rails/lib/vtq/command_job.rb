# frozen_string_literal: true

# Runs a `command` of recurring.yml. Its argument is the entry's name, so permission to enqueue is no permission to run
# arbitrary code.
#
# Inside `module Vtq`, a command would find the gem's Delivery or Channel instead of the application's.
class Vtq::CommandJob < ActiveJob::Base # rubocop:disable Style/ClassAndModuleChildren
  # A schedule has sent a command that only a newer worker has.
  class UnknownCommand < Vtq::Error; end

  # A job of an unknown class also waits for about an hour.
  retry_on UnknownCommand, wait: 30.seconds, attempts: 120

  # @param key [String]
  def perform(key)
    path = Vtq::Recurring.path
    command = Vtq::Recurring.document.entries.find { |entry| entry.key == key }&.command if path&.exist?
    raise missing(key) unless command

    eval(command, binding, "#{path} (#{key})") # rubocop:disable Security/Eval
  end

  # A retry must reach vtq, even if the application selects it only in its own classes.
  def queue_adapter
    Vtq::Attempt.of(self) ? ActiveJob::QueueAdapters::VtqAdapter.new : super
  end

  private

  def missing(key)
    error = Vtq::Attempt.of(self)&.delivery&.scheduled? ? UnknownCommand : Vtq::Error
    error.new("the recurring jobs of this worker have no command named #{key.inspect}")
  end
end
