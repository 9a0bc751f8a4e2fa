# frozen_string_literal: true

module Vtq
  module Recurring
    # One entry of recurring.yml.
    class Entry
      KEYS = %i[schedule class args command queue priority description].freeze
      STORED = %i[
        cron timezone queue kind payload priority max_attempts policy unique_key group_key exclusive_key
      ].freeze
      # Each run gets these from its message.
      PER_RUN = %w[job_id provider_job_id enqueued_at scheduled_at].freeze

      # Tells an entry from the section of another environment.
      def self.entry?(options)
        options.is_a?(Hash) && options.slice(:schedule, :class, :command).values.any? { |value| !value.is_a?(Hash) }
      end

      # @return [String]
      attr_reader :key

      # @param key [String]
      # @param options [Hash{Symbol => Object}]
      def initialize(key, options)
        @key = key
        @options = options
      end

      # Solid Queue also skips an entry without this key.
      def scheduled?
        @options.key?(:schedule)
      end

      # @return [String, nil] Ruby code
      def command
        @options[:command].to_s.presence if @options[:class].blank?
      end

      # @param sender [Sender]
      # @return [Hash{Symbol => Object}] a schedule of the manifest, without its name
      def schedule(sender)
        # The slot must be the same in each migration.
        description = JobOptions.with_limit(sender.describe(job), Limit.of(job)&.keys(key.sum))
        description.merge(
          cron: cron.expression,
          timezone: cron.timezone,
          payload: JSON.generate(description[:payload].except(*PER_RUN)),
          policy: description.slice(:timeout, :backoff).presence
        ).slice(*STORED)
      end

      # @return [Array<String>]
      # @raise [Error] if the entry is invalid
      def warnings
        unknown = (@options.keys - KEYS).map { |name| "#{name} has no effect: the keys are #{KEYS.join(', ')}" }
        return [*unknown, "it never runs, because it has no schedule"] unless scheduled?

        declarations = Declarations.new(job.class, job.queue_name).warnings
        [*unknown, cron.warning, lost_options, lost_callbacks, command_warning, *declarations].compact
      end

      private

      def cron
        @cron ||= Cron.new(@options[:schedule])
      end

      def job
        @job ||= new_job.set(queue: @options[:queue].presence, priority:)
      end

      def new_job
        command ? CommandJob.new(key) : job_class.new(*arguments)
      end

      def job_class
        name = @options[:class].presence || raise(Error, "it must have a class or a command")
        found = name.to_s.safe_constantize
        return found if found.is_a?(Class) && found < ActiveJob::Base

        raise Error, "class is #{name.inspect}, but must name a class of Active Job"
      end

      def arguments
        values = Array.wrap(@options[:args])
        values.last.is_a?(Hash) ? [*values[...-1], Hash.ruby2_keywords_hash(values.last)] : values
      end

      def priority
        value = @options[:priority].presence
        return unless value

        Integer(value, exception: false) || raise(Error, "priority is #{value.inspect}, but must be an integer")
      end

      def lost_options
        names = JobOptions.of(job).keys & JobOptions::UNIQUE_OPTIONS
        "a schedule does not apply #{names.to_sentence}. #{through_command}" if names.any?
      end

      def lost_callbacks
        return if job.class._enqueue_callbacks.count <= ActiveJob::Base._enqueue_callbacks.count

        "a schedule does not run the enqueue callbacks of #{job.class}. #{through_command}"
      end

      def through_command
        "Write instead: command: \"#{job.class}.perform_later#{'(...)' if arguments.any?}\""
      end

      def command_warning
        return unless command

        require "ripper"
        return "its command has a syntax error" unless Ripper.sexp(command)

        "it needs the gem solid_queue. Remove the entry with that gem." if command.include?("SolidQueue::")
      end
    end
  end
end
