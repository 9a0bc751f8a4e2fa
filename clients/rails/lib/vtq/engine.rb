# frozen_string_literal: true

module Vtq
  # Runs the `vtq` program on one of the application's databases.
  class Engine
    # @param config [ActiveRecord::DatabaseConfigurations::HashConfig]
    def initialize(config)
      @config = config
    end

    def migrate
      succeeded = system(environment, program, "--quiet", "migrate")
      raise missing_program if succeeded.nil?
      raise Error, "vtq migrate failed for the database #{@config.database}: see its error above" unless succeeded
    end

    # Replaces this process with the worker.
    # @param arguments [Array<String>]
    def start(arguments)
      originals = environment.keys.index_with { |name| ENV.fetch(name, nil) }
      exec(environment.merge("VTQ_HANDLER_ENV" => JSON.generate(originals)), program, "start", *arguments)
    rescue Errno::ENOENT, Errno::EACCES
      raise missing_program
    end

    private

    def program
      ENV["VTQ_BINARY"].presence || "vtq"
    end

    def missing_program
      Error.new("cannot run the program #{program}: put vtq on the PATH, or set VTQ_BINARY to its path")
    end

    # The database is not an argument, because `ps` would show its password.
    def environment
      { "DATABASE_URL" => connection_string, "VTQ_URL" => nil, "VTQ_SHARD_URLS" => nil }
    end

    def connection_string
      require "pg"
      settings = @config.configuration_hash.compact.transform_keys(database: :dbname, username: :user)
      settings.slice(*PG::Connection.conndefaults_hash.keys)
              .map { |key, value| "#{key}=#{PG::Connection.quote_connstr(value)}" }
              .join(" ")
    end
  end
end
