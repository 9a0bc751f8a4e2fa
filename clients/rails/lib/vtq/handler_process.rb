# frozen_string_literal: true

module Vtq
  # Speaks version 2 of the worker protocol, with a thread for each job.
  class HandlerProcess
    KILLED = { outcome: "retry", error: { class: "ThreadKilled", message: "the job's thread was killed" } }.freeze

    # @param channel [Channel]
    def initialize(channel)
      @channel = channel
      @attempts = Concurrent::Map.new
      @reports = []
    end

    # Returns when the engine closes the socket.
    def run
      # Without eager loading, the first job's timeout would include loading Active Record.
      Database.pool
      @channel.write(protocol: 2, worker: { finds_kinds: true }, queues: [{ name: "*", kinds: }])
      trap_signals
      @channel.each_frame { |frame, payload| receive(frame, payload) }
      @reports.each(&:join)
    end

    private

    # Other classes are found when their jobs arrive. The base classes are always listed, because the engine would
    # give a message without a kind to an only entry.
    def kinds
      %w[ActiveJob::Base ApplicationJob] | ActiveJob::Base.descendants.filter_map(&:name)
    end

    def trap_signals
      owner = Process.pid
      %w[TERM INT HUP].each do |signal|
        trap(signal) do
          # A process that a job has forked inherits this block.
          raise SignalException, signal unless Process.pid == owner

          # A trap cannot take a lock.
          Thread.new { @channel.write(type: "stop") }
        end
      end
    end

    def receive(frame, payload)
      id = frame["id"]
      case frame["type"]
      when "job" then start(id, Attempt.new(Delivery.new(frame, payload, @channel)))
      when "cancel" then cancel(id, frame["cause"])
      when "stopping" then stop
      when "ping" then @channel.write(type: "pong")
      when "log" then @channel.write(type: "logged", id:)
      when "outcome" then @channel.write(type: "result", id:, outcome: "done")
      end
    end

    def start(id, attempt)
      @attempts[id] = attempt
      attempt.stop if @is_stopping
      Thread.new do
        @channel.write(type: "started", id:, on: "thread")
        result = attempt.run
      ensure
        @attempts.delete(id)
        # Ruby kills all threads when the process ends. The engine then decides which job was at fault.
        @channel.write(type: "result", id:, **(result || KILLED)) if result || Thread.main.alive?
      end
    end

    # Thread#raise could corrupt state that other jobs share. The engine replaces a process whose job does not stop.
    def cancel(id, cause)
      attempt = @attempts[id]
      return unless attempt

      if cause == "timeout"
        @channel.write(type: "stack", id:, detail: attempt.stack)
        @reports = [*@reports.select(&:alive?), attempt.report_timeout]
      end
      attempt.stop
    end

    def stop
      @is_stopping = true
      @attempts.each_value(&:stop)
    end
  end
end
