# frozen_string_literal: true

module Vtq
  # schema.rb cannot describe vtq's functions, and structure.sql would lack the rows that describe its queues. So vtq
  # stays out of both, and is installed whenever Rails migrates a database or loads its schema.
  module Schema
    class << self
      # Installs or upgrades vtq, if this is a primary database.
      # @return [Boolean] false if the database does not exist yet
      def install(config)
        return true unless holds_queues?(config)

        connection = config.new_connection
        connection.verify!
        Engine.new(config).migrate
        Queues.create(connection, Queues.stored_name(ActiveJob::Base.queue_name_from_part(nil)))
        true
      rescue ActiveRecord::NoDatabaseError
        false
      rescue MissingProgram
        optional?(config) || raise
      ensure
        connection&.disconnect!
      end

      # Call this after the application's migrations, because loading a job class may need its tables.
      # @return [void]
      def apply_declarations
        return unless holds_queues?(Database.config) && !optional?(Database.config)

        IgnoredLimits.reject
        Recurring.apply
      end

      private

      # Tests with another adapter need neither the schema nor the program.
      def optional?(config)
        config.env_name == "test" && !(Rails.env.test? && ActiveJob::Base.queue_adapter_name == "vtq")
      end

      def holds_queues?(config)
        config&.database_tasks? && Database.postgresql?(config) && config.name == Database.config(config.env_name)&.name
      end
    end

    # Extends ActiveRecord::Tasks::DatabaseTasks.
    module Tasks
      # vtq comes first, because a migration may enqueue a job. A call with a version follows the next method.
      def migrate(version = nil, **)
        config = migration_connection_pool.db_config
        is_installed = version || Schema.install(config)
        super.tap { Schema.install(config) unless is_installed }
      end

      # db:prepare, and db:migrate with several databases, call only this if no migration is pending.
      def db_configs_with_versions(environment = env)
        Schema.install(Database.config(environment))
        super
      end

      def load_schema(config, *)
        super.tap { Schema.install(config) }
      end

      # The database of a parallel test is not loaded again if the application's schema is current.
      def reconstruct_from_schema(config, *)
        super.tap { Schema.install(config) }
      end

      private

      def structure_dump_flags_for(adapter)
        adapter.to_s.start_with?("postg") ? [*super, "--exclude-schema=vtq"] : super
      end
    end

    # Extends ActiveRecord::Migration, for a test database that is older than the gem.
    module TestDatabase
      def load_schema_if_pending!
        super.tap { Schema.install(Database.config) }
      end
    end

    # Extends the PostgreSQL adapter, from which schema.rb gets its list of schemas.
    module Hidden
      def schema_names
        super - ["vtq"]
      end
    end
  end
end
