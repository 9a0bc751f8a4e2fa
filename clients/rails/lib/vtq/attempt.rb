# frozen_string_literal: true

module Vtq
  # Runs one delivery through Active Job, and converts its end to a result of the worker protocol.
  class Attempt
    # More than vtq stores of an error.
    MAX_TEXT_BYTES = 65_536
    # `stopping?` is true from the beginning of a drain, before the engine cancels anything and would doubt a success.
    # Without `overrides_timeout`, this result is still a failure after a timeout.
    STOPPED_EARLY = { outcome: "suspend", kind: "release", step: "stopping" }.freeze

    class << self
      # @return [Attempt, nil]
      def current
        Thread.current.thread_variable_get(:vtq_attempt)
      end

      # @return [Attempt, nil] nil for any other job, such as one that the running job enqueues
      def of(job)
        current if current&.runs?(job)
      end
    end

    # @return [Delivery]
    attr_reader :delivery

    # @param delivery [Delivery]
    def initialize(delivery)
      @delivery = delivery
    end

    # Call this in a new thread.
    # @return [Hash] the keys of the result frame
    def run
      @thread = Thread.current
      @thread.thread_variable_set(:vtq_attempt, self)
      Rails.application.reloader.wrap(source: "application.active_job") { perform }
    rescue Exception => e # rubocop:disable Lint/RescueException -- A LoadError or an exit must fail only this job.
      { outcome: @has_given_up ? "permanent" : "retry", error: describe(e) }
    end

    def runs?(job)
      @data && @data["job_id"] == job.job_id
    end

    # Asks a continuation to stop at its next checkpoint.
    def stop
      @is_stopping = true
    end

    def stopping?
      @was_told_to_stop = @is_stopping
    end

    # Returns at once, because a subscriber of `Rails.error` may be slow.
    # @return [Thread]
    def report_timeout
      error = TimeoutError.new("#{@delivery.kind} has exceeded its timeout")
      error.set_backtrace(@thread&.backtrace || [])
      context = @data.to_h.slice("job_class", "job_id", "queue_name", "provider_job_id").symbolize_keys
      Thread.new do
        Rails.application.executor.wrap do
          Rails.error.report(error, handled: false, context:, source: "application.active_job")
        end
      end
    end

    def stack
      clean(@thread&.backtrace&.join("\n"))
    end

    # Notes that `retry_on` has used up its attempts.
    def give_up
      @has_given_up = true
    end

    def expect_retry(error)
      @expects_retry = true
      is_interrupt = defined?(ActiveJob::Continuation::Interrupt) && error.is_a?(ActiveJob::Continuation::Interrupt)
      @error = error unless is_interrupt
    end

    # @return [Retry, nil] nil if the job is to be enqueued as a new one
    def take_retry(job)
      @retry = Retry.new(job, @data) if @expects_retry && !@retry
    end

    private

    def perform
      return unknown_kind unless job_class?

      original = @delivery.job_data
      return failure("undecodable", "InvalidPayload", "the payload must have an array named arguments") unless original

      state = SavedState.new(@delivery, original)
      @data = state.restore
      execute
      return defer(state) if @retry && !@retry.new_message?

      @retry&.replace(@delivery)
      # Nothing interrupts a job, so it has done all its work, unless `stopping?` has returned true.
      @was_told_to_stop && !@retry ? STOPPED_EARLY : { outcome: "done", overrides_timeout: true }
    end

    # With other adapters, `retry_job` has already enqueued the retry, so a later error must not cancel it.
    def execute
      ActiveJob::Base.execute(@data)
    rescue StandardError => e
      raise unless @retry

      Rails.error.report(e, handled: false, source: "application.active_job")
      @error = e
    end

    # The engine uses no attempt of another program's message, unless `--queues` has selected its queue.
    def unknown_kind
      failure("retry", @delivery.job_data ? "UnknownKind" : "ForeignMessage", "#{@delivery.kind} is not a job class")
    end

    def job_class?
      found = @delivery.kind.safe_constantize
      found.is_a?(Class) && found < ActiveJob::Base
    end

    # Active Job counts these retries, so they must not use the message's attempts.
    def defer(state)
      @retry.save_in(state)
      result = { outcome: "defer", delay: @retry.delay, reason: "Active Job asked for a retry" }
      result[:overrides_timeout] = true
      @error.is_a?(Exception) ? result.merge(has_failed: true, error: describe(@error)) : result
    end

    def failure(outcome, name, message)
      { outcome:, error: { class: name, message: } }
    end

    def describe(error)
      { class: error.class.to_s, message: clean(error.message), detail: clean(error.full_message(highlight: false)) }
    rescue StandardError => e
      { class: error.class.to_s, message: "reading the message of this error raised #{e.class}" }
    end

    def clean(text)
      text.to_s.byteslice(0, MAX_TEXT_BYTES).force_encoding(Encoding::UTF_8).scrub
    end
  end
end
