# frozen_string_literal: true

module Vtq
  # What to write instead of an option of Sidekiq or GoodJob.
  module Replacement
    ARGUMENTS = '->(*arguments) { "#{self.class}/#{arguments.to_param}" }' # rubocop:disable Lint/InterpolationCheck
    # GoodJob's keys have no prefix, so classes with the same key share a limit.
    LIMIT = 'limits_concurrency to: %<value>s, group: "all", key: proc { YOUR_KEY }'
    KEY = "unique_scope: :queue, unique_key: proc { YOUR_KEY }"
    # For each option: the option of vtq that replaces it, and the line.
    LINES = {
      %w[lock unique unique_for] => [:unique_key, "vtq_options unique_key: #{ARGUMENTS}"],
      %w[total_limit] => [:unique_key, "#{LIMIT}, on_conflict: :discard"],
      %w[enqueue_limit] => [:unique_key, "vtq_options unique_until: :started, #{KEY}"],
      %w[enqueue_throttle] => [:unique_for, "vtq_options unique_for: YOUR_PERIOD, #{KEY}"],
      %w[perform_limit] => [:exclusive_key, LIMIT],
      %w[perform_throttle] => [nil, "vtq_options exclusive_key: proc { YOUR_KEY }, and the queue's option key_rate"],
      %w[retry_for] => [:max_attempts, "vtq_options max_attempts: 20"],
      %w[queue] => [nil, "queue_as %<value>s"],
      %w[retry_queue] => [nil, "retry_on StandardError, queue: %<value>s"],
      %w[dead] => [nil, "retry_on(StandardError) { |_job, error| Rails.error.report(error) }"],
      %w[sidekiq_retry_in] => [:backoff, "vtq_options backoff: { base: 10.seconds }"],
      %w[sidekiq_retries_exhausted] => [nil, "retry_on(StandardError) { |job, error| ... }"]
    }.flat_map { |names, replacement| names.product([replacement]) }.to_h.freeze

    class << self
      # @param name [String]
      # @param value [Object]
      # @return [Array(Symbol, String), nil] the option of vtq and the line, or nil if there is no equivalent
      def of(name, value)
        option, line = LINES[name]
        # A unique key admits one job, so it would drop jobs that a larger limit accepts.
        return if !line || (name.start_with?("enqueue_") && Array(value).first != 1)

        [option, format(line, value: show(value))]
      end

      # @return [String]
      def show(value)
        value.is_a?(Proc) ? "..." : value.inspect
      end
    end
  end
end
