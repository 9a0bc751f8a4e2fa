# frozen_string_literal: true

module Vtq
  # Adds `vtq_options` to job classes.
  module JobOptions
    extend ActiveSupport::Concern

    KEYS = %i[unique_key group_key exclusive_key].freeze
    UNIQUE_OPTIONS = %i[unique_scope unique_until unique_for on_conflict].freeze
    NAMES = [:timeout, :max_attempts, :backoff, *KEYS, *UNIQUE_OPTIONS].freeze

    included do
      class_attribute :vtq_settings, default: {}.freeze, instance_accessor: false, instance_predicate: false
    end

    class_methods do
      # Sets options for this class and its subclasses. A lambda gets the job's arguments:
      #
      #   vtq_options timeout: 1.minute, unique_key: ->(account) { "sync/#{account.id}" }
      #
      # @param options [Hash{Symbol => Object}] any of {NAMES}
      # @return [void]
      def vtq_options(**options)
        options.assert_valid_keys(NAMES)
        self.vtq_settings = vtq_settings.merge(options).compact.freeze
      end
    end

    class << self
      # @param job [ActiveJob::Base]
      # @return [Hash{Symbol => Object}] keys of vtq.enqueue
      def of(job)
        settings = job.class.vtq_settings.merge(SidekiqRetry.options(job.class))
        options = settings.transform_values { |value| in_seconds(evaluate(job, value)) }.compact
        options.slice(*KEYS).each { |name, key| options[name] = key_text(job, name, key) }
        options.key?(:unique_key) ? options : options.except(*UNIQUE_OPTIONS)
      end

      # A message has one key of each sort, and never both a group key and an exclusive key. `vtq_options` wins.
      # @param description [Hash{Symbol => Object}] keys of vtq.enqueue
      # @param keys [Hash{Symbol => String}, nil] those of a {Limit}
      # @return [Hash{Symbol => Object}]
      def with_limit(description, keys)
        return description unless keys

        keys = keys.except(:exclusive_key) if description.key?(:group_key)
        keys = keys.except(:unique_scope) if description.key?(:unique_key)
        keys.merge(description)
      end

      def keys?(job)
        job.class.vtq_settings.keys.intersect?(KEYS) || Limit.declared?(job.class)
      end

      private

      def evaluate(job, value)
        return value unless value.is_a?(Proc)

        # A job from ActiveJob::Base.deserialize has no arguments yet.
        job.send(:deserialize_arguments_if_needed)
        job.instance_exec(*job.arguments, &value)
      end

      def in_seconds(value)
        case value
        when ActiveSupport::Duration then value.to_f
        when Hash then value.transform_values { |item| in_seconds(item) }
        when Array then value.map { |item| in_seconds(item) }
        else value
        end
      end

      # The text of a record is its address in memory, which would match no other job.
      def key_text(job, name, key)
        return key.to_s if key in String | Symbol | Integer

        raise Error, "the #{name} of #{job.class} is a #{key.class}, but must be a string, a symbol, an integer or nil"
      end
    end
  end
end
