# frozen_string_literal: true

require "net/http"
require_relative "support/application_test"

# An application whose only command is Puma.
class PumaTest < ApplicationTest
  # Puma 6.6 sometimes hangs at a stop, also without a plugin: https://github.com/puma/puma/issues/3677
  # It closes a pipe while the signal handler writes to it. A nonblocking write lets no other thread run.
  PUMA_FIX = <<~RUBY
    require "puma/server"
    Puma::Server.prepend(Module.new do
      def notify_safely(message)
        @notify&.write_nonblock(message)
      rescue IOError, SystemCallError
        nil
      end
    end)
  RUBY
  SLOW_ROUTE = <<~RUBY
    Rails.application.routes.append do
      get "slow", to: ->(_) { GateJob.new.perform("request").then { [200, {}, []] } }
    end
    $stdout.sync = true
  RUBY

  def setup
    super
    @environment.update("PORT" => Server.free_port.to_s, "VTQ_HTTP" => "127.0.0.1:#{Server.free_port}")
    @environment["SOLID_QUEUE_IN_PUMA"] = "true"
    File.write("#{@root}/config/puma.rb", <<~RUBY)
      #{PUMA_FIX}
      port ENV["PORT"], "127.0.0.1"
      plugin :solid_queue if ENV["SOLID_QUEUE_IN_PUMA"]
    RUBY
    append("Gemfile", %(gem "vtq-rails"\ngem "fugit"\n))
    append("config/recurring.yml", %(tick: {command: "puts :tick", schedule: "* * * * * *"}\n))
    append("app/jobs/gate_job.rb", <<~'RUBY')
      class GateJob < ApplicationJob
        def perform(name)
          puts "begin #{name}"
          sleep 0.05 until File.exist?("tmp/#{name}")
        end
      end
    RUBY
    shell("bundle install --local && bin/rails generate vtq:install && bin/rails db:prepare")
    query("development", %(SELECT vtq.set_queue('default', '{"visibility_timeout": 10}')))
  end

  def teardown
    Process.kill("KILL", @puma.pid) if @puma&.alive?
    puts log if @puma && !passed?
  end

  def test_single_mode
    drain_slowly
    @command = %w[bin/rails server --binding 127.0.0.1]
    start
    check_restart("USR2")
    check_stop("TERM")
    check_kills
  end

  def test_cluster_mode
    drain_slowly
    append("config/puma.rb", "workers 2\npreload_app! false\n")
    @command = %w[bundle exec puma]
    start
    check_restart("USR1")
    check_restart("USR2")
    check_stop("TERM")
    check_kills
  end

  def test_a_deployment_with_kamal_finishes_requests_and_short_jobs_and_releases_long_ones
    append("config/routes.rb", SLOW_ROUTE)
    @command = %w[bundle exec puma]
    start
    long, short = %w[long short].map { |name| begin_job(name) }
    request = Thread.new { Net::HTTP.get_response("127.0.0.1", "/slow", @environment["PORT"]).code }
    wait_until { log.include?("begin request") }

    Process.kill("TERM", @puma.pid)
    killer = Thread.new { Process.kill("KILL", @puma.pid) unless @puma.join(10) }
    wait_until { log.include?("SIGTERM: stopping") }

    assert_equal 1, finish_job("short", short)
    sql = %(SELECT state, attempts FROM vtq.find('default', '{"msg_id": #{long}}'))
    killer.join(0.1) until query("development", sql).dig(0, 0) != "in_flight" || !killer.alive?
    append("tmp/request", "")
    assert_equal ["200", nil], [request.value, killer.value]
    assert_equal [%w[ready 0]], query("development", sql)
  end

  def test_a_worker_without_the_schema_names_the_command_of_rails
    query("development", "SET client_min_messages = error; DROP SCHEMA vtq CASCADE")
    @command = %w[bundle exec puma]
    start

    assert_equal 1, @puma.value.exitstatus
    [log, shell("! bin/jobs --queues default"), shell("! bin/jobs dlq list")].each do |output|
      assert_includes output, "bin/rails db:migrate"
      refute_includes output, "vtq migrate"
    end
  end

  private

  def drain_slowly
    shell(%(sed -i '2a ARGV.push("--drain-timeout=10m")' bin/jobs))
  end

  def check_restart(signal)
    id = begin_job(signal)
    old = worker
    Process.kill(signal, @puma.pid)
    wait_until { worker != old }

    assert_equal "200", Net::HTTP.get_response("127.0.0.1", "/up", @environment["PORT"]).code
    assert_equal 1, finish_job("beside#{signal}", begin_job("beside#{signal}"))
    wait_for_line("listening on http://#{@environment['VTQ_HTTP']}") { assert_equal 1, finish_job(signal, id) }
    wait_until { !File.exist?("/proc/#{old}") }
    wait_for_line("tick")
  end

  def check_stop(signal)
    id = begin_job(signal)
    wait_for_line("SIGTERM: stopping") { Process.kill(signal, @puma.pid) }

    assert_predicate @puma, :alive?
    assert_equal 1, finish_job(signal, id)
    wait_until { !@puma.alive? }
    refute running?(worker)
  end

  def check_kills
    # The worker is still loading the application.
    start
    kill(@puma.pid)

    start
    first = begin_job("first")
    kill(@puma.pid)

    start
    assert_operator finish_job("first", first), :>, 1
    second = begin_job("second")
    kill(worker)
    assert_equal 1, @puma.value.exitstatus

    start
    assert_operator finish_job("second", second), :>, 1
    wait_for_line("tick")
    check_stop("INT")
    assert_predicate @puma.value, :success?
  end

  def start
    # The web workers of a killed cluster keep its port for a moment.
    @environment["PORT"] = Server.free_port.to_s
    append("log/puma.log", "")
    wait_for_line("started bin/jobs") do
      pid = spawn(@environment, *@command, chdir: @root, %i[out err] => ["#{@root}/log/puma.log", "a"])
      @puma = Process.detach(pid)
    end
  end

  def kill(pid)
    Process.kill("KILL", pid)
    wait_until { !@puma.alive? && !running?(worker) }
  end

  def begin_job(name)
    sql = %(SELECT vtq.send('default', '{"arguments": ["#{name}"]}', '{"vtq_kind": "GateJob"}'::jsonb))
    query("development", sql).dig(0, 0).tap { wait_until { log.include?("begin #{name}") } }
  end

  # @return [Integer] its deliveries
  def finish_job(name, id)
    append("tmp/#{name}", "")
    sql = "SELECT read_ct FROM vtq.default_archive WHERE msg_id = #{id}"
    wait_until { query("development", sql).any? }
    query("development", sql).dig(0, 0).to_i
  end

  def wait_for_line(text)
    count = log.scan(text).size
    yield if block_given?
    wait_until { log.scan(text).size > count }
  end

  def log
    read("log/puma.log")
  end

  def worker
    log.scan(%r{started bin/jobs \(PID: (\d+)}).last.first.to_i
  end

  def running?(pid)
    !File.read("/proc/#{pid}/stat").include?(") Z ")
  rescue Errno::ENOENT, Errno::ESRCH
    false
  end
end
