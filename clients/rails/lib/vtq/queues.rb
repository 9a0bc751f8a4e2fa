# frozen_string_literal: true

module Vtq
  # Maps Active Job's queue names and priorities to vtq's.
  module Queues
    # The levels of a new queue. As in Active Job, a smaller number runs first.
    PRIORITIES = [-10, -1, 0, 1, 2, 3, 4, 5, 10, 20, 30, 50, 100].freeze
    # More levels are always a range.
    MAX_LISTED = 16
    VALID_NAME = /\A[a-z0-9][a-z0-9_-]{0,46}(?<!_dlq|_archive|_attempts)\z/
    CHECKSUM = /--\h{12}\z/
    STEM_LENGTH = 33

    CREATE = <<~SQL
      SELECT vtq.create_queue($1, $2::jsonb)
      WHERE to_regclass(format('vtq.%I', $1::text)) IS NULL
    SQL
    ADD_LEVELS = <<~SQL
      SELECT vtq.set_queue($1, $2::jsonb)
      FROM vtq.settings($1) AS s
      WHERE s.option = 'priorities' AND s.source <> 'queue'
    SQL

    @rounded = Concurrent::Set.new

    class << self
      # Active Job accepts any name. One that vtq does not accept gets a checksum, which keeps `a.b` apart from `a_b`.
      # @param name [String]
      # @return [String]
      def stored_name(name)
        if CHECKSUM.match?(name)
          raise Error, "the queue name #{name.inspect} is reserved: it must not end in -- and 12 hexadecimal digits"
        end
        return name if VALID_NAME.match?(name)

        stem = name.downcase.gsub(/[^a-z0-9_-]/, "_").sub(/\A[_-]+/, "").presence || "queue"
        "#{stem.first(STEM_LENGTH)}--#{Digest::SHA256.hexdigest(name).first(12)}"
      end

      def exists?(connection, queue)
        Database.query(connection, "SELECT to_regclass(format('vtq.%I', $1::text)) IS NOT NULL", queue).dig(0, 0)
      end

      # Creates the queue, unless it exists.
      def create(connection, queue)
        Database.query(connection, CREATE, queue, JSON.generate(priorities: PRIORITIES))
      end

      # @return [Array<Integer>] the priority levels of a queue, which is created if necessary
      def levels(connection, queue)
        create(connection, queue)
        JSON.parse(Database.query(connection, "SELECT vtq.queue_options($1) ->> 'priorities'", queue).dig(0, 0))
      end

      # Gives a queue the usual levels, unless it was created with its own or this role may not change it.
      # @return [Array<Integer>] its levels afterwards
      def add_levels(connection, queue)
        connection.transaction(requires_new: true) do
          Database.query(connection, ADD_LEVELS, queue, JSON.generate(priorities: PRIORITIES))
        end
        levels(connection, queue)
      rescue ActiveRecord::StatementInvalid => e
        e.cause.is_a?(PG::InsufficientPrivilege) ? levels(connection, queue) : raise
      end

      # Warns once for each queue, because jobs whose priorities share a level lose their order.
      def log_rounding(priority, queue, level)
        return if priority == level || !@rounded.add?(queue)

        ActiveJob::Base.logger&.warn("vtq: the queue #{queue} rounds priority #{priority} to #{level}. To keep " \
                                     "exact priorities, declare a range: vtq queue set #{queue} --priorities=-100..100")
      end

      # @return [Integer] the level that is closest to the priority
      def round(priority, queue, levels)
        return priority if levels == [priority]
        return levels.min_by { |level| (level - priority).abs } if levels.many? && levels == levels.sort

        shown = levels.size > MAX_LISTED ? "#{levels.first}..#{levels.last}" : levels
        raise Error, "priority #{priority} cannot be used in the queue #{queue}, whose priorities are #{shown}: " \
                     "give it ascending levels, as with: vtq queue set #{queue} --priorities=#{PRIORITIES.join(',')}"
      end
    end
  end
end
