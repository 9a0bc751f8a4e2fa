# frozen_string_literal: true

module Vtq
  # Reads `sidekiq_options retry:` as vtq's option max_attempts.
  module SidekiqRetry
    class << self
      # The class that declares either option last decides. In one class, `vtq_options` wins.
      # @param job_class [Class]
      # @return [Hash{Symbol => Integer}] empty if the option does not apply
      def options(job_class)
        attempts = attempts_of(job_class)
        return {} unless attempts

        parent = job_class.superclass
        return {} if max_attempts_of(job_class) != max_attempts_of(parent)

        attempts == attempts_of(parent) ? options(parent) : { max_attempts: attempts }
      end

      private

      def attempts_of(job_class)
        case job_class.try(:sidekiq_options_hash).to_h.stringify_keys["retry"]
        in false then 1
        in Integer => retries then retries + 1
        else nil
        end
      end

      def max_attempts_of(job_class)
        job_class.try(:vtq_settings).to_h[:max_attempts]
      end
    end
  end
end
