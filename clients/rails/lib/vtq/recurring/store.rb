# frozen_string_literal: true

module Vtq
  module Recurring
    # The application's stored schedules.
    class Store
      LOCK = "SELECT pg_advisory_xact_lock(hashtextextended($1, 0))::text"
      LIST = "SELECT s.name, s.queue FROM vtq.schedule_list() AS s WHERE starts_with(s.name, $1)"
      ADD = <<~SQL
        SELECT vtq.schedule_add_v2(
          s.name, s.cron, s.queue, s.payload::jsonb, s.timezone,
          headers => jsonb_build_object('vtq_kind', s.kind), priority => s.priority, max_attempts => s.max_attempts,
          policy => s.policy, unique_key => s.unique_key, group_key => s.group_key, exclusive_key => s.exclusive_key
        )
        FROM jsonb_to_record($1::jsonb) AS s (
          name text, cron text, queue text, payload text, timezone text, kind text, priority integer,
          max_attempts integer, policy jsonb, unique_key text, group_key text, exclusive_key text
        )
      SQL
      READ = "SELECT d::text, vtq._stored_values(d)::text FROM vtq._declared_values($1::jsonb) AS d"
      RECORD = "SELECT r.says FROM vtq._record_declarations($1::jsonb, $2::jsonb) AS r WHERE NOT r.is_added"

      # @param connection [ActiveRecord::ConnectionAdapters::PostgreSQLAdapter]
      # @param prefix [String] of the names
      def initialize(connection, prefix)
        @connection = connection
        @prefix = prefix
      end

      # Each web container may migrate at its start.
      # @return [void]
      def lock
        query(LOCK, @prefix)
      end

      # @return [Hash{String => String}] the queue of each schedule, by its name
      def queues
        query(LIST, @prefix).to_h
      end

      # @param schedule [Hash{Symbol => Object}] as in the manifest
      # @return [Boolean] whether it is new
      def add(schedule)
        Queues.create(@connection, schedule[:queue])
        query(ADD, JSON.generate(schedule)).dig(0, 0)
      end

      # Yields to a block that adds these schedules, and removes all others.
      # @param schedules [Array<Hash>]
      # @return [Array<String>] a sentence for each schedule that was changed or removed
      def replace_with(schedules)
        others = queues.except(*schedules.pluck(:name)).map { |name, queue| { name:, queue: } }
        values = read_values(schedules + others)
        yield
        others.each { |other| query("SELECT vtq.schedule_remove($1)", other[:name]) }
        values ? query(RECORD, *values).flatten : []
      end

      private

      # An invalid entry gets a better error when it is added.
      def read_values(schedules)
        @connection.transaction(requires_new: true) { query(READ, JSON.generate(schedules:)).first }
      rescue ActiveRecord::StatementInvalid
        nil
      end

      def query(statement, *values)
        Database.query(@connection, statement, *values)
      end
    end
  end
end
