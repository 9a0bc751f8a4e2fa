# frozen_string_literal: true

module Vtq
  # Finds what a job class declares for Sidekiq, GoodJob or Solid Queue, and vtq does not honour.
  class Declarations
    GOOD_JOB_LIMITS = %i[total_limit enqueue_limit perform_limit enqueue_throttle perform_throttle].freeze
    SIDEKIQ_LOCKS = %w[lock unique unique_for].freeze

    @checked = Concurrent::Set.new
    @logged = Concurrent::Set.new

    class << self
      # @param classes [Array<Class>]
      # @return [Array<String>] one warning for each declaration, however many classes inherit it
      def warnings(classes)
        classes.select(&:name).sort_by(&:name).flat_map { |job_class| new(job_class).warnings }.uniq
      end

      # Logs each warning about a job once in this process.
      # @param job [ActiveJob::Base]
      def log(job)
        return unless @checked.add?([job.class.name, job.queue_name])

        new(job.class, job.queue_name).warnings.each { |text| job.logger&.warn("vtq: #{text}") if @logged.add?(text) }
      end
    end

    # @param job_class [Class]
    # @param queue [String, nil] a queue that the class is known to use
    def initialize(job_class, queue = nil)
      @class = job_class
      @queue = queue
    end

    # @return [Array<String>]
    def warnings
      [*findings.map { |finding| "#{origin(finding)}: #{finding}" }, *spanned_queues]
    end

    # @return [Array<String>] the warnings about limits and unique locks, without which jobs would overlap or repeat
    def ignored_limits
      locks = sidekiq_options { |name, value| SIDEKIQ_LOCKS.include?(name) && value }
      [*locks, *good_job_limits].compact.map { |finding| "#{origin(finding)}: #{finding}" }
    end

    protected

    def findings
      [*sidekiq_options { true }, *sidekiq_blocks, *good_job_limits, overridden_limit].compact
    end

    def origin(finding)
      parent = self.class.new(@class.superclass) if @class < ActiveJob::Base
      parent&.findings&.include?(finding) ? parent.origin(finding) : @class
    end

    private

    def sidekiq_options(&)
      options = @class.try(:sidekiq_options_hash).to_h.stringify_keys.select(&)
      # vtq always stores the backtrace, and {SidekiqRetry} applies `retry`.
      changed = options.except("backtrace", "retry").to_a - [%w[queue default]]
      changed.map { |name, value| advise("sidekiq_options #{name}: #{Replacement.show(value)}", name, value) }
    end

    def sidekiq_blocks
      %w[sidekiq_retry_in sidekiq_retries_exhausted].map do |name|
        advise(name, name, nil) if @class.try("#{name}_block")
      end
    end

    def good_job_limits
      rules = Array(@class.try(:good_job_concurrency_rules)).map { |rule| GOOD_JOB_LIMITS.index_with { rule.try(_1) } }
      [@class.try(:good_job_concurrency_config).to_h, *rules].flat_map do |rule|
        limits = rule.slice(*GOOD_JOB_LIMITS).compact
        limits.map do |name, value|
          # A class has one limits_concurrency. Beside perform_limit, total_limit only restricts enqueueing.
          meaning = name == :total_limit && limits.key?(:perform_limit) ? "enqueue_limit" : name.to_s
          advise("GoodJob's #{name}: #{Replacement.show(value)}", meaning, value)
        end
      end
    end

    def advise(declaration, name, value)
      option, line = Replacement.of(name, value)
      return "#{declaration} has no effect, and vtq has no equivalent. Remove it." unless line
      return if @class.vtq_settings.key?(option) || (line.start_with?("limits_concurrency") && Limit.declared?(@class))

      "#{declaration} has no effect. Write instead: #{line}"
    end

    def overridden_limit
      return unless Limit.declared?(@class)

      names = JobOptions::KEYS & @class.vtq_settings.keys
      names.delete(:unique_key) unless @class.try(:concurrency_on_conflict) == :discard
      return if names.empty?

      "the #{names.first} of vtq_options overrides limits_concurrency. " \
        "Remove the limit, or write: vtq_options #{names.first}: nil"
    end

    def spanned_queues
      return unless Limit.declared?(@class)

      classes = classes_of_group
      queues = classes.map { |job_class| fixed_queue(job_class) }
      return if queues.all? && (queues | [*@queue]).one?

      "#{classes.join(', ')}: limits_concurrency applies to each queue separately. " \
        "Use one queue for these jobs: queue_as #{(queues.compact.first || 'default').inspect}"
    end

    def classes_of_group
      own = group(@class)
      limited = ActiveJob::Base.descendants.select { |other| other.name && Limit.declared?(other) }
      limited.select { |other| group(other) == own }.sort_by(&:name).presence || [@class]
    end

    # A group that depends on the arguments is unknown here.
    def group(job_class)
      job_class.new.send(:concurrency_group).to_s
    rescue StandardError
      job_class.name
    end

    # @return [String, nil] nil if a block chooses the queue
    def fixed_queue(job_class)
      name = job_class.queue_name
      return name unless name.is_a?(Proc)

      job_class.queue_name_from_part(nil) if name == ActiveJob::Base.queue_name
    end
  end
end
