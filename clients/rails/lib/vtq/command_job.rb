# frozen_string_literal: true

# Runs a `command` of recurring.yml. Its argument is the entry's name, so permission to enqueue is no permission to run
# arbitrary code.
#
# Inside `module Vtq`, a command would find the gem's Delivery or Channel instead of the application's.
class Vtq::CommandJob < ActiveJob::Base # rubocop:disable Style/ClassAndModuleChildren
  # @param key [String]
  def perform(key)
    path = Vtq::Recurring.path
    command = Vtq::Recurring.document.entries.find { |entry| entry.key == key }&.command if path&.exist?
    raise Vtq::Error, "the recurring jobs of this worker have no command named #{key.inspect}" unless command

    eval(command, binding, "#{path} (#{key})") # rubocop:disable Security/Eval
  end
end
