# frozen_string_literal: true

module Vtq
  # Turns the command `vtq-rails` into `vtq start`.
  class WorkerCommand
    # Sidekiq writes a weight after the name, as in "critical,2".
    WEIGHT = /\A[1-9]\d?\z/
    COMPARISON_SECONDS = 10

    # @param program [String] the Ruby file that runs a handler process
    # @param arguments [Array<String>] flags of `vtq start`
    def initialize(program, arguments)
      @program = program
      @arguments = arguments.flat_map { |word| word.match?(/\A--(queues|processes)=/) ? word.split("=", 2) : word }
      @thread_counts = []
      @arguments.unshift("--queues", "*") unless @arguments.include?("--queues")
      # A later flag overrides an earlier one.
      @arguments.unshift(*PumaWorker::SHUTDOWN_FLAGS) if PumaWorker.started_by_puma?
    end

    def run
      raise Error, "--reload is not supported: Rails reloads jobs in development" if @arguments.include?("--reload")

      flags = [nil, *@arguments].each_cons(2).map { |flag, word| flag == "--queues" ? prepare_pools(word) : word }
      threads = Threads.new(@thread_counts, processes)
      [*threads.warnings, *declarations].each { |text| warning(text) }
      start([*flags, "--spawn", RbConfig.ruby, @program], threads.environment)
    end

    private

    def start(arguments, variables)
      missing, schedules = compare_schedules
      warning(missing) if missing
      own = PumaWorker.hand_over.merge("VTQ_COMPARED_SCHEDULES" => schedules)
      Engine.new(Database.pool.db_config).start(arguments, variables, own)
    end

    # The database may not answer. The engine then waits for it, and says so.
    def compare_schedules
      # An initializer may have taken the only connection of the pool.
      ActiveRecord::Base.connection_handler.clear_active_connections!(:all)
      Thread.new { [Recurring.missing_warning, Recurring.compared] }.join(COMPARISON_SECONDS)&.value
    end

    # The engine rejects an invalid number.
    def processes
      [@arguments.each_cons(2).to_h["--processes"].to_i, 1].max
    end

    # A class that is not loaded yet gets its warnings when it is enqueued.
    def declarations
      classes = ActiveJob::Base.descendants.select { |job_class| job_class.queue_adapter_name == "vtq" }
      [*Declarations.warnings(classes), *Recurring.unread_warning]
    end

    def warning(text)
      warn("vtq-rails: #{text}")
    end

    def prepare_pools(text)
      pools = text.split(";").compact_blank.map do |pool|
        names, threads = pool.strip.split(/:\s*(?=-?\d+\z)/)
        @thread_counts << threads&.to_i
        names = names.split(",").compact_blank.map(&:strip)
        queues = [nil, *names].each_cons(2).filter_map { |previous, name| prepare_queue(name, previous) }
        "#{queues.join(', ')}: #{threads || Threads.default}"
      end
      pools.join("; ")
    end

    # The engine needs a named queue to exist, even if no job has used it yet.
    def prepare_queue(name, previous)
      return name if name.include?("*")
      raise Error, "--queues has #{name.inspect}, but a number must follow the colon" if name.match?(/:(\s|\z)/)
      return if skip_weight?(name, previous)

      queue = Queues::CHECKSUM.match?(name) ? name : Queues.stored_name(name)
      Database.with_connection { |connection| Queues.create(connection, queue) }
      queue
    rescue ActiveRecord::ActiveRecordError => e
      raise Error, Database::NO_SCHEMA if e.cause.is_a?(PG::InvalidSchemaName)

      raise Error, "cannot find or create the queue #{name}: #{e.message}"
    end

    def skip_weight?(name, previous)
      return false unless WEIGHT.match?(name) && previous&.match?(/\D/)
      return false if Database.with_connection { |connection| Queues.exists?(connection, name) }

      warning("--queues ignores the #{name} after #{previous}, because vtq has no weights and no queue of that name. " \
              "For #{name} threads, write '#{previous}: #{name}'.")
      true
    end
  end
end
