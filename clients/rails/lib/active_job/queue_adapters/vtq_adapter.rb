# frozen_string_literal: true

module ActiveJob
  module QueueAdapters
    # The adapter for `config.active_job.queue_adapter = :vtq`.
    class VtqAdapter < AbstractAdapter
      # @param job [ActiveJob::Base]
      def enqueue(job)
        return if Vtq::Attempt.of(job)&.take_retry(job)

        enqueue_all([job])
        raise job.enqueue_error if job.enqueue_error
      end

      # @param job [ActiveJob::Base]
      # @param timestamp [Numeric] seconds since 1970
      def enqueue_at(job, timestamp)
        job.scheduled_at ||= Time.at(timestamp)
        enqueue(job)
      end

      # @param jobs [Array<ActiveJob::Base>]
      # @return [Integer] how many were enqueued
      def enqueue_all(jobs)
        Vtq::Database.with_connection { |connection| Vtq::Sender.new(connection).enqueue(jobs) }
        jobs.count(&:successfully_enqueued?)
      end

      # Rails 7.2 asks the adapter for the default.
      def enqueue_after_transaction_commit?
        false
      end

      # A continuation asks this at each checkpoint.
      def stopping?(*)
        Vtq::Attempt.current&.stopping? || false
      end
    end
  end
end
