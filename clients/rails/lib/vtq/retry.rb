# frozen_string_literal: true

require "English"

module Vtq
  # A retry that Active Job has asked for. It takes effect when the attempt ends.
  class Retry
    DESTINATION = %w[queue_name priority].freeze

    # Lets the adapter tell a retry from a new job. Active Job enqueues both in the same way.
    module Hook
      def retry_job(options = {})
        Attempt.of(self)&.expect_retry(options[:error] || $ERROR_INFO)
        super
      end
    end

    # @param job [ActiveJob::Base] the job with the retry's time, queue and priority
    # @param current [Hash] the serialized job of this attempt
    def initialize(job, current)
      # Active Job resets the job's options after the call.
      @job = job.dup
      @data = job.serialize
      @current = current
    end

    # A message cannot change its queue or priority. A new one would give up its keys, or be skipped as a duplicate.
    def new_message?
      changes_destination? && !JobOptions.keys?(@job)
    end

    # Replaces the message in one transaction, so that a crash leaves neither two jobs nor none.
    def replace(delivery)
      Database.with_connection do |connection|
        connection.transaction do
          delivery.acknowledge(connection)
          Sender.new(connection).enqueue([@job])
        end
      end
    end

    # @param state [SavedState]
    def save_in(state)
      if changes_destination?
        @job.logger&.warn("#{@job.class} (Job ID: #{@job.job_id}) keeps its queue and priority, because it has a key")
      end
      state.save(@data.merge(DESTINATION.index_with { |key| @current[key] }))
    end

    # @return [Numeric] seconds
    def delay
      [@job.scheduled_at.to_f - Time.now.to_f, 0].max
    end

    private

    def changes_destination?
      @data.values_at(*DESTINATION) != @current.values_at(*DESTINATION)
    end
  end
end
