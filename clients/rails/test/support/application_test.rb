# frozen_string_literal: true

require "open3"
require "securerandom"
require_relative "server"

Server.new
require "minitest/autorun"

# A test in an application that `rails new` has made.
class ApplicationTest < Minitest::Test
  GEM = File.expand_path("../..", __dir__)
  PROGRAM = File.realpath("#{ENV.fetch('GEM_HOME')}/bin/vtq")
  SKIPPED = %w[bundle git docker bootsnap dev-gems rubocop brakeman ci action-cable active-storage].freeze
  SKIPPED_IN_RAILS_8 = %w[solid kamal thruster bundler-audit].freeze

  def setup
    @name = "shop#{SecureRandom.hex(4)}"
    @root = File.expand_path("../#{@name}")
    @environment = {}
    skipped = (SKIPPED + SKIPPED_IN_RAILS_8).map { |part| "--skip-#{part}" }.join(" ")
    shell("rails new #{@name} --api --database=postgresql #{skipped}", chdir: "..")
  end

  private

  # Later commands find neither the installed gem nor a program on the PATH.
  def forget_installation
    directories = ENV.fetch("PATH").split(":").reject { |directory| Dir["#{directory}/{vtq,cargo}"].any? }
    @environment.update("GEM_HOME" => "#{@root}-gems", "PATH" => directories.join(":"))
  end

  def read(path)
    File.read("#{@root}/#{path}")
  end

  def runner(code)
    File.write("#{@root}/tmp/script.rb", code)
    shell("bin/rails runner tmp/script.rb")
  end

  def wait_until
    Timeout.timeout(120) { sleep 0.1 until yield }
  end

  # Stops the worker after the block, as a deployment does.
  def with_worker(command = "bin/jobs")
    worker = spawn(@environment, command, chdir: @root, %i[out err] => ["#{@root}/log/worker.log", "a"])
    yield
  rescue Timeout::Error
    flunk "gave up waiting for this worker:\n#{read('log/worker.log')}"
  ensure
    Process.kill("TERM", worker)
    Process.wait(worker)
  end

  def append(path, text)
    File.write("#{@root}/#{path}", text, mode: "a")
  end

  def shell(script, chdir: @root)
    output, status = Open3.capture2e(@environment, "bash", "-ec", script, chdir:)
    assert_predicate status, :success?, "#{script}\n#{output}"
    output
  end

  def query(database, sql)
    PG.connect(dbname: "#{@name}_#{database}") { |connection| connection.exec(sql).values }
  end

  def installed?(database)
    query(database, "SELECT to_regclass('vtq.default') IS NOT NULL") == [["t"]]
  end
end
