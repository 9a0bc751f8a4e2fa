# frozen_string_literal: true

module Vtq
  # Active Job takes an unhandled error for the end of the job. vtq retries it, so `after_discard` must wait.
  module Discard
    def rescue_with_handler(error)
      super.tap { |handled| @vtq_will_retry = !handled && Attempt.of(self)&.delivery&.attempts_left? }
    end

    private

    def run_after_discard_procs(error)
      super unless @vtq_will_retry
    end
  end
end
