# frozen_string_literal: true

module Vtq
  # Converts a job's `limits_concurrency` to keys. A limit of N has N slots, and each slot is one exclusive key.
  class Limit
    MAX_KEY_BYTES = 1000
    # Jobs take a key's slots in turn. Keys share these counters, because an application can have millions of keys.
    TURNS = Array.new(1024) { Concurrent::AtomicFixnum.new }.freeze

    class << self
      # @param job [ActiveJob::Base]
      # @return [Limit, nil]
      def of(job)
        return if lacks_declaration?(job.class)

        job.send(:deserialize_arguments_if_needed) if declared?(job.class)
        new(job) if job.try(:concurrency_limited?)
      end

      # @param job_class [Class]
      def declared?(job_class)
        !lacks_declaration?(job_class) && job_class.try(:concurrency_key).present?
      end

      private

      # Without Solid Queue, a class can use these names for a lock of its own. Only `limits_concurrency` then sets
      # this attribute, which early versions of Solid Queue lack.
      def lacks_declaration?(job_class)
        job_class.respond_to?(:concurrency_on_conflict) && job_class.concurrency_on_conflict.nil?
      end
    end

    # @param job [ActiveJob::Base]
    def initialize(job)
      @job = job
      @key = job.concurrency_key.to_s
      @key = Digest::SHA256.hexdigest(@key) if @key.bytesize > MAX_KEY_BYTES || @key.include?("\0")
      @size = [job.concurrency_limit.to_i, 1].max
    end

    # @param slot [Integer] any number, which is reduced to a slot
    # @return [Hash{Symbol => String}] keys of vtq.enqueue
    def keys(slot)
      key = "#{@key}##{(slot % @size) + 1}"
      # The classes of a `group` share their limit.
      discards? ? { exclusive_key: key, unique_key: key, unique_scope: "queue" } : { exclusive_key: key }
    end

    # @return [Range<Integer>] the slots to try, until one accepts the job
    def slots
      return 0...@size if discards?

      # Processes that enqueue only one job must not all choose the same slot.
      turn = TURNS[@key.hash % TURNS.size].increment + Process.pid.hash
      turn..turn
    end

    private

    # Solid Queue checks a delayed job only when it is due. With a unique key, that job would displace all others
    # until then, and a running job could not enqueue its successor.
    def discards?
      @job.try(:concurrency_on_conflict) == :discard && !@job.scheduled_at&.future?
    end
  end
end
