# frozen_string_literal: true

module Vtq
  # The application's primary database, which holds the queues.
  module Database
    MIGRATE_COMMAND = "bin/rails db:migrate"
    NO_SCHEMA = "the primary database has no schema vtq: run #{MIGRATE_COMMAND}".freeze

    class << self
      # @return [ActiveRecord::DatabaseConfigurations::HashConfig, nil]
      def config(environment = Rails.env)
        configs = ActiveRecord::Base.configurations.configs_for(env_name: environment.to_s, include_hidden: true)
        configs.find { |config| config.name == "primary" } || configs.first
      end

      def postgresql?(config)
        config.adapter.to_s.start_with?("postg")
      end

      # Yields the connection that has the caller's transaction.
      def with_connection(&)
        pool.with_connection(&)
      end

      # Ignores `connected_to`, because a replica cannot take a job, and no worker reads another shard.
      def pool
        pool = ActiveRecord::Base.connection_handler.retrieve_connection_pool(
          "ActiveRecord::Base",
          role: ActiveRecord.writing_role,
          shard: (ActiveRecord.application_record_class || ActiveRecord::Base).default_shard,
          strict: true
        )
        return pool if postgresql?(pool.db_config)

        raise Error, "the primary database uses the adapter #{pool.db_config.adapter}, but vtq needs PostgreSQL"
      end

      # Bypasses the query cache.
      # @return [Array<Array>]
      def query(connection, sql, *binds)
        connection.exec_query(sql, "vtq", binds).rows
      end
    end
  end
end
