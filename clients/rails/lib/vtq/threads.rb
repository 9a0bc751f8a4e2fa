# frozen_string_literal: true

module Vtq
  # Compares a worker's threads with Active Record's connection pool. Each thread may need a connection.
  class Threads
    MAX_DEFAULT = 10
    # Tells a handler process the configured size of the pool, and the size that it needs.
    VARIABLE = "VTQ_RAILS_POOL"

    # @return [Integer] the threads of a worker pool without a number
    def self.default
      [Database.pool.size, MAX_DEFAULT].compact.min
    end

    # Call this before Active Record connects. Databases with the primary's pool size grow with it.
    # @return [void]
    def self.enlarge_pools
      configured, needed = ENV.delete(VARIABLE)&.split&.map(&:to_i)
      return unless needed

      config = ActiveRecord::DatabaseConfigurations::HashConfig
      # Rails 8.1 has renamed the setting.
      setting = config.method_defined?(:max_connections) ? :max_connections : :pool
      config.prepend(Module.new { define_method(setting) { super() == configured ? needed : super() } })
    end

    # @param counts [Array<Integer, nil>] the threads of each worker pool, or nil for the default
    # @param processes [Integer] how many processes share them
    def initialize(counts, processes)
      @size = Database.pool.size || Float::INFINITY
      @explicit = counts.compact.sum.fdiv(processes).ceil
      @needed = (counts.count(nil) * Threads.default).fdiv(processes).ceil + [@explicit, @size].min
    end

    # @return [Hash{String => String}] variables for the handler processes
    def environment
      @needed > @size ? { VARIABLE => "#{@size} #{@needed}" } : {}
    end

    # @return [Array<String>]
    def warnings
      grown = "the connection pool grows from #{@size} to #{@needed}, so that each default thread has a connection. " \
              "To prevent that, give each list in --queues a number of threads."
      excess = "--queues asks for #{@explicit} threads in a process, but the connection pool has #{@size}, so jobs " \
               "can fail with ActiveRecord::ConnectionTimeoutError. Enlarge the pool in config/database.yml."
      [(grown if @needed > @size), (excess if @explicit > @size)].compact
    end
  end
end
