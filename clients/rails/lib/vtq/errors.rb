# frozen_string_literal: true

require "active_job/enqueuing"

module Vtq
  # The gem cannot do what it was asked to. This is no EnqueueError, because Active Job would swallow that.
  class Error < StandardError; end

  # The vtq program cannot be started.
  class MissingProgram < Error; end

  # Reported to `Rails.error` when a job reaches its timeout, with the job's backtrace. It is never raised.
  class TimeoutError < Error; end

  # The `enqueue_error` of a job that was skipped because another job has its unique key.
  class DuplicateJob < ActiveJob::EnqueueError; end
end
