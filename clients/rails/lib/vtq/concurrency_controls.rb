# frozen_string_literal: true

module Vtq
  # Adds `limits_concurrency` to the job classes of an application without Solid Queue. The keys are the same with and
  # without that gem, so removing it does not affect queued jobs.
  module ConcurrencyControls
    extend ActiveSupport::Concern

    included do
      class_attribute :concurrency_key, :concurrency_group, instance_accessor: false, instance_predicate: false
      class_attribute :concurrency_limit, :concurrency_duration, :concurrency_on_conflict, instance_predicate: false
    end

    class_methods do
      # @param key [Proc, String, Symbol] a lambda gets the job's arguments
      # @param to [Integer] how many jobs with one key can run at once
      # @param group [Proc, String, Symbol] classes with the same group share their keys
      # @param duration [ActiveSupport::Duration] has no effect, because a key ends with its job
      # @param on_conflict [:block, :discard]
      # @return [void]
      def limits_concurrency(key:, to: 1, group: proc { self.class.name }, duration: nil, on_conflict: :block)
        unless on_conflict in :block | :discard
          raise ArgumentError, "on_conflict of #{self} is #{on_conflict.inspect}, but must be :block or :discard"
        end

        self.concurrency_group = group
        self.concurrency_key = key
        self.concurrency_limit = to
        self.concurrency_on_conflict = on_conflict
        self.concurrency_duration = duration
      end
    end

    def concurrency_limited?
      concurrency_key.present?
    end

    # @return [String, nil]
    def concurrency_key
      return unless self.class.concurrency_key

      subject = vtq_key_part(self.class.concurrency_key)
      subject = "#{subject.class.name}/#{Array(subject.id).join('/')}" if subject.is_a?(ActiveRecord::Base)
      [concurrency_group, subject].compact.join("/")
    end

    private

    def concurrency_group
      vtq_key_part(self.class.concurrency_group)
    end

    def vtq_key_part(part)
      return instance_exec(*arguments, &part) if part.is_a?(Proc)

      part if part in String | Symbol
    end
  end
end
