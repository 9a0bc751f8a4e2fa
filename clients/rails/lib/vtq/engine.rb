# frozen_string_literal: true

module Vtq
  # Runs the `vtq` program on one of the application's databases.
  class Engine
    # Only a platform gem has this file.
    BUNDLED = File.expand_path("../../libexec/vtq", __dir__)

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
    # @param variables [Hash{String => String}] for the handler processes
    # @param own [Hash{String => String, nil}] variables for the engine alone
    def start(arguments, variables = {}, own = {})
      originals = environment.merge(own).keys.index_with { |name| ENV.fetch(name, nil) }
      run(["start", *arguments], own.merge("VTQ_HANDLER_ENV" => JSON.generate(originals.merge(variables))))
    end

    # Replaces this process with any command of vtq.
    # @param arguments [Array<String>]
    # @param variables [Hash{String => String}]
    def run(arguments, variables = {})
      exec(environment.merge(variables), program, *arguments)
    rescue Errno::ENOENT, Errno::EACCES
      raise missing_program
    end

    private

    def program
      ENV["VTQ_BINARY"].presence || (File.exist?(BUNDLED) ? BUNDLED : "vtq")
    end

    def missing_program
      MissingProgram.new("cannot run the program #{program}: install the gem vtq-rails for #{Gem::Platform.local}, " \
                         "put vtq on the PATH, or set VTQ_BINARY to its path")
    end

    # The database is not an argument, because `ps` would show its password.
    def environment
      {
        "DATABASE_URL" => connection_string,
        "VTQ_MIGRATE_COMMAND" => Database::MIGRATE_COMMAND,
        "VTQ_URL" => nil,
        "VTQ_SHARD_URLS" => nil
      }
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
