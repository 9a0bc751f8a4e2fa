# frozen_string_literal: true

module Vtq
  # Keeps the application's schedules equal to its recurring.yml. Only migrations do that, so that a worker with old
  # code cannot restore a removed entry.
  module Recurring
    USUAL_PATH = "config/recurring.yml"
    TASKS = %w[db:migrate db:migrate:primary db:prepare db:schema:load db:schema:load:primary].freeze
    MAX_NAME_BYTES = 100
    # Linux limits an environment variable to 128 KiB.
    MAX_COMPARED_BYTES = 120_000

    class << self
      # @return [Pathname, nil] nil unless the application has opted in
      def path
        setting = Rails.configuration.vtq.recurring
        Rails.root.join(setting == true ? USUAL_PATH : setting) if setting
      end

      # @return [Document]
      def document
        Document.new(path, Rails.env)
      end

      # Adds, updates and removes the schedules in one transaction.
      # @return [void]
      def apply
        return unless path
        return warn("vtq: #{path} does not exist, so no schedule was changed") unless path.exist?
        return warn("vtq: config.vtq.skip_recurring is set, so no schedule was changed") if skipped?

        declared = checked_entries(document)
        added, changes = Database.with_connection { |connection| store(connection, declared.select(&:scheduled?)) }
        report(added, changes)
      end

      # @return [String, nil]
      def unread_warning
        return unless Rails.configuration.vtq.recurring.nil? && Rails.root.join(USUAL_PATH).exist?

        "#{USUAL_PATH} is not read. Set config.vtq.recurring to #{USUAL_PATH.inspect} and migrate, " \
          "or to false if Solid Queue runs it."
      end

      # @return [String, nil]
      def missing_warning
        return if !path&.exist? || skipped?

        names = missing_names
        "these schedules do not run until the next db:migrate: #{names.join(', ')}" if names.any?
      rescue ActiveRecord::ActiveRecordError
        # The database may be down, and a role with only the grant `work` cannot list schedules.
        nil
      rescue StandardError, ScriptError => e
        "#{path} cannot be read: #{e.message}"
      end

      # @return [String, nil] the schedules as JSON, which doctor compares with the stored ones; nil if they are unknown
      def compared
        return if !path&.exist? || skipped?

        entries = document.entries.select(&:scheduled?)
        text = JSON.generate(entries.empty? ? [] : reading { |connection| entries.map { schedule_of(_1, connection) } })
        text if text.bytesize <= MAX_COMPARED_BYTES
      rescue StandardError, ScriptError
        # The database may be down, and db:migrate reports an invalid entry.
        nil
      end

      private

      def skipped?
        setting = Rails.configuration.vtq.skip_recurring
        ActiveModel::Type::Boolean.new.cast(setting.respond_to?(:call) ? setting.call : setting)
      end

      def missing_names
        names = document.entries.select(&:scheduled?).map { name_of(_1) }
        names.empty? ? [] : names - reading { Store.new(_1, prefix).queues.keys }
      end

      # A container with old code also migrates, and so can undo a deployment.
      def report(added, changes)
        added.each { |entry| ActiveRecord::Migration.write("vtq: added the schedule #{name_of(entry)}") }
        changes.each { |change| warn "vtq: #{change}" }
      end

      def checked_entries(document)
        document.warnings.each { |text| warn "vtq: #{text}" }
        document.entries.each do |entry|
          about(entry) { entry.warnings.each { |text| warn "vtq: #{label(entry)}: #{text}" } }
        end
      end

      def store(connection, entries)
        connection.transaction(requires_new: true) do
          store = Store.new(connection, prefix).tap(&:lock)
          schedules = entries.index_with { |entry| about(entry) { schedule_of(entry, connection) } }
          added = nil
          changes = store.replace_with(schedules.values) do
            added = entries.select { |entry| about(entry) { store.add(schedules[entry]) } }
          end
          [added, changes]
        end
      end

      # A comparison must not delay a starting worker, nor create the queue of a job with a priority.
      def reading
        Database.with_connection do |connection|
          connection.transaction do
            connection.execute("SET TRANSACTION READ ONLY; SET LOCAL lock_timeout = '100 ms'")
            yield connection
          end
        end
      end

      def schedule_of(entry, connection)
        entry.schedule(Sender.new(connection)).merge(name: name_of(entry))
      end

      # A slash would put the schedules of Shop::Admin under the prefix of Shop.
      def prefix
        "rails/#{Rails.application.class.name.delete_suffix('::Application').underscore.tr('/', '-')}/"
      end

      def name_of(entry)
        name = "#{prefix}#{entry.key}"
        name.truncate_bytes(MAX_NAME_BYTES, omission: "--#{Digest::SHA256.hexdigest(name).first(12)}")
      end

      def label(entry)
        "#{entry.key} in #{path.relative_path_from(Rails.root)}"
      end

      def about(entry)
        yield
      rescue StandardError => e
        raise Error, "no schedule was changed, because of #{label(entry)}: #{e.message}"
      end
    end
  end
end
