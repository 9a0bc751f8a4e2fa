# frozen_string_literal: true

module Vtq
  # Turns the command `vtq-rails` into `vtq start`.
  class WorkerCommand
    MAX_DEFAULT_THREADS = 10

    # @param program [String] the Ruby file that runs a handler process
    # @param arguments [Array<String>] flags of `vtq start`
    def initialize(program, arguments)
      @program = program
      @arguments = arguments.flat_map { |word| word.start_with?("--queues=") ? word.split("=", 2) : word }
      @arguments.unshift("--queues", "*") unless @arguments.include?("--queues")
    end

    def run
      raise Error, "--reload is not supported: Rails reloads jobs in development" if @arguments.include?("--reload")

      flags = [nil, *@arguments].each_cons(2).map { |flag, word| flag == "--queues" ? prepare_pools(word) : word }
      Engine.new(Database.pool.db_config).start([*flags, "--spawn", RbConfig.ruby, @program])
    end

    private

    def prepare_pools(text)
      pools = text.split(";").compact_blank.map do |pool|
        names, threads = pool.strip.split(/:\s*(?=-?\d+\z)/)
        queues = names.split(",").compact_blank.map { |name| prepare_queue(name.strip) }
        "#{queues.join(', ')}: #{threads || default_threads}"
      end
      pools.join("; ")
    end

    # The engine needs a named queue to exist, even if no job has used it yet.
    def prepare_queue(name)
      return name if name.include?("*")
      raise Error, "--queues has #{name.inspect}, but a number must follow the colon" if name.match?(/:(\s|\z)/)

      queue = Queues::CHECKSUM.match?(name) ? name : Queues.stored_name(name)
      Database.with_connection { |connection| Queues.create(connection, queue) }
      queue
    rescue ActiveRecord::ActiveRecordError => e
      raise Error, "cannot find or create the queue #{name}: #{e.message}"
    end

    # Each thread may need a connection.
    def default_threads
      [Database.pool.size, MAX_DEFAULT_THREADS].compact.min
    end
  end
end
