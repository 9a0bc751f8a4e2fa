# frozen_string_literal: true

require_relative "support/application_test"

# Compares the rates at which vtq and Solid Queue drain empty jobs, in one process with five threads.
class DrainBenchmark < ApplicationTest
  JOBS = 2000
  ROUNDS = 5

  # `finish_times` is a query for the time of each completed job.
  Peer = Struct.new(:adapter, :command, :database, :finish_times)
  PEERS = [
    Peer.new("vtq", "bin/jobs --queues 'default: 5'", "primary", "SELECT archived_at FROM vtq.default_archive"),
    Peer.new("solid_queue", "bin/rails solid_queue:start", "queue", "SELECT finished_at FROM solid_queue_jobs")
  ].freeze

  def test_both_queues_drain_a_backlog
    write_application
    assert_equal [["on"]], query("primary", "SHOW fsync")

    ratios = Array.new(ROUNDS) do |round|
      own, other = PEERS.map { |peer| drain(peer, earlier_jobs: round * JOBS) }
      puts "Jobs per second: vtq #{own.round}, Solid Queue #{other.round}"
      (own / other).round(1)
    end
    puts "Ratio: #{ratios.sort[ROUNDS / 2]} (#{ratios.minmax.join('..')})"
  end

  private

  # Returns the jobs per second, from the first completion to the last.
  def drain(peer, earlier_jobs:)
    @environment["ADAPTER"] = peer.adapter
    runner("ActiveJob.perform_all_later(Array.new(#{JOBS}) { EmptyJob.new })")
    finished = "(#{peer.finish_times} ORDER BY 1 OFFSET #{earlier_jobs}) AS job (at)"
    PG.connect(dbname: "#{@name}_#{peer.database}") do |connection|
      connection.exec("VACUUM ANALYZE")
      with_worker("exec #{peer.command}") do
        wait_until { connection.exec("SELECT count(at) FROM #{finished}").getvalue(0, 0).to_i == JOBS }
      end
      JOBS / connection.exec("SELECT extract(epoch FROM max(at) - min(at)) FROM #{finished}").getvalue(0, 0).to_f
    end
  end

  def write_application
    @environment.update("RAILS_ENV" => "production", "SECRET_KEY_BASE" => "test", "ADAPTER" => "vtq")
    append("Gemfile", %(gem "solid_queue"\ngem "vtq-rails"\n))
    File.write("#{@root}/config/database.yml", <<~YAML)
      production:
        primary: {adapter: postgresql, database: #{@name}_primary, pool: 7}
        queue: {adapter: postgresql, database: #{@name}_queue, pool: 7, migrations_paths: db/queue_migrate}
    YAML
    append("app/jobs/empty_job.rb", <<~RUBY)
      class EmptyJob < ApplicationJob
        self.queue_adapter = ENV.fetch("ADAPTER")

        def perform; end
      end
    RUBY
    shell("bundle install --local --no-cache && bin/rails generate solid_queue:install && rm config/recurring.yml")
    File.write("#{@root}/config/queue.yml", "production: {workers: [{queues: '*', threads: 5, polling_interval: 0.1}]}")
    shell("bin/rails db:prepare && bin/rails generate vtq:install && bin/rails db:migrate")
  end
end
