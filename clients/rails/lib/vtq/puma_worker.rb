# frozen_string_literal: true

require "rbconfig"

module Vtq
  # Runs bin/jobs for as long as Puma runs. Puma's main process may not have loaded Rails.
  class PumaWorker
    # The variable with Puma's process ID.
    PARENT = "VTQ_PUMA_PID"
    # The variable with the process IDs of the workers that still drain. It survives Puma's hot restart.
    DRAINING = "VTQ_DRAINING_PIDS"
    # The worker's defaults under Puma. Kamal and Docker kill a web container 10 seconds after SIGTERM.
    SHUTDOWN_FLAGS = %w[--drain-timeout=4s --grace=1s].freeze

    class << self
      # @return [Boolean] whether Puma has started this bin/jobs
      def started_by_puma?
        ENV.key?(PARENT)
      end

      # Call this in bin/jobs, just before it becomes the engine. An earlier worker may still have the port of --http.
      # @return [Hash{String => String}] variables for the engine
      def hand_over
        return {} unless (parent = ENV.delete(PARENT)&.to_i)
        # The engine notices only a later exit of its parent.
        raise Error, "Puma has exited, or bin/jobs has started this worker without exec" unless Process.ppid == parent

        take_draining.any? ? { "VTQ_AWAITS_HTTP_PORT" => "1" } : {}
      end

      # @return [Array<Integer>]
      def take_draining
        ENV.delete(DRAINING).to_s.split.map(&:to_i)
      end
    end

    # @param launcher [Puma::Launcher]
    def initialize(launcher)
      @launcher = launcher
      @puma = Process.pid
      @watchers = {}
      self.class.take_draining.each { |pid| watch(pid) }
    end

    # @return [void]
    def start
      return if @pid

      drain_at_sigterm
      variables = { PARENT => @puma.to_s, DRAINING => running }
      # In Puma's process group, the worker would get a Ctrl-C twice.
      @pid = spawn(variables, RbConfig.ruby, "bin/jobs", "--exit-with-parent", pgroup: true, in: File::NULL)
      @launcher.log_writer.log("* vtq: started bin/jobs (PID: #{@pid})")
      watch(@pid)
    end

    # Asks the worker to stop. It does not wait, so that jobs do not delay a restart of the web server.
    # @return [void]
    def drain
      pid = @pid
      @pid = nil
      ENV[DRAINING] = running
      Process.kill("TERM", pid) if pid
    rescue Errno::ESRCH
      # It has just exited.
    end

    # @return [void]
    def stop
      drain
      @watchers.each_value(&:join)
    end

    private

    def running
      @watchers.select { |_, watcher| watcher.alive? }.keys.join(" ")
    end

    # systemd and Heroku signal every process. A cluster reports its stop only after its last request, and the engine
    # would take such a late signal as a second one, which ends the drain.
    def drain_at_sigterm
      return if @puma_handler

      @puma_handler = trap("TERM") do |signal|
        drain if Process.pid == @puma
        @puma_handler.call(signal)
      end
    end

    def watch(pid)
      @watchers[pid] = Thread.new do
        status = wait(pid)
        stop_puma(status) if pid == @pid
      end
    end

    # Returns nil if Puma's cluster has reaped the process first.
    def wait(pid)
      Process.wait2(pid).last
    rescue Errno::ECHILD
      nil
    end

    def stop_puma(status)
      @pid = nil
      @launcher.log_writer.log("! vtq: stopping Puma, because bin/jobs has ended#{" (#{status})" if status}")
      # A supervisor may restart only a process that has failed.
      at_exit { exit 1 if Process.pid == @puma } unless status&.success?
      @launcher.stop
    end
  end
end
