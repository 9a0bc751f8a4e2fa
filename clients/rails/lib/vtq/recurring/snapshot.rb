# frozen_string_literal: true

module Vtq
  module Recurring
    # The application's stored schedules at one moment.
    class Snapshot
      SHOWN = %w[cron timezone queue class priority max_attempts policy missed missed_cap grace delay expires_in].freeze
      # A key is usually made from the arguments, which must stay out of logs.
      HIDDEN = %w[args unique_key group_key exclusive_key].freeze
      SELECT = <<~SQL
        SELECT s.name,
          (to_jsonb(s) || jsonb_build_object('class', s.headers -> 'vtq_kind', 'args', s.message -> 'arguments'))::text
        FROM vtq.schedule_list_v2() AS s
        WHERE starts_with(s.name, $1)
      SQL

      # @return [Hash{String => Hash}] the values of each schedule, by its name
      attr_reader :schedules

      # @param connection [ActiveRecord::ConnectionAdapters::PostgreSQLAdapter]
      # @param prefix [String] of the names
      def initialize(connection, prefix)
        @schedules = Database.query(connection, SELECT, prefix).to_h.transform_values { |text| JSON.parse(text) }
      end

      # @param later [Snapshot]
      # @return [Array<String>] a sentence for each schedule that was changed or removed
      def changes_until(later)
        schedules.filter_map do |name, old|
          new = later.schedules[name]
          next "removed the schedule #{name}, which ran at #{old['cron'].to_json}" unless new

          changes = (SHOWN + HIDDEN).filter_map { |key| describe(key, old[key], new[key]) }
          "changed the schedule #{name}: #{changes.join(', ')}" if changes.any?
        end
      end

      private

      def describe(key, old, new)
        return if old == new

        HIDDEN.include?(key) ? "#{key} (not shown)" : "#{key} from #{old.to_json} to #{new.to_json}"
      end
    end
  end
end
