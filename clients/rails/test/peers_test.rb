# frozen_string_literal: true

require_relative "support/application_test"

# Applications that use the gems solid_queue, good_job and job-iteration.
class PeersTest < ApplicationTest
  def test_an_application_for_solid_queue_moves_without_changes
    write_solid_queue_application
    runner("ExportJob.perform_later('old')")
    forget_installation
    shell("#{GEM}/scripts/pack vendor/cache #{PROGRAM}")

    assert_includes switch, "config/queue.yml is not read"
    # This stands for the default of 15 minutes.
    query("primary", %(SELECT vtq.set_queue('default', '{"timeout": 0.01}')))
    runner("3.times { ExportJob.perform_later('new') }")
    with_worker("bin/jobs --grace 10ms") do
      wait_until { lines.count("end new") == 3 && (["command", "end scheduled"] - lines).empty? }
    end
    assert_equal ["begin new", "end new"] * 3, lines.grep(/new/)
    assert_empty query("primary", "SELECT error_class FROM vtq.default_attempts WHERE outcome <> 'released'")

    with_worker("bin/rails solid_queue:start") do
      wait_until { lines.include?("end old") }
      assert_empty query("queue", "SELECT key FROM solid_queue_recurring_tasks")
    end

    assert_includes shell("sed -i /export:/d config/recurring.yml && bin/rails db:migrate"), "removed the schedule"
    assert_empty query("primary", "SELECT name FROM vtq.schedule_list() WHERE name ~ 'export'")

    runner("ExportJob.perform_later('same')")
    shell("sed -i /solid_queue/d Gemfile config/environments/production.rb && bundle install --local --no-cache")
    runner("ExportJob.perform_later('same')")
    keys = query("primary", "SELECT exclusive_key FROM vtq.default WHERE message -> 'arguments' ? 'same'")
    assert_equal [["ExportJob/same#1"]] * 2, keys
  end

  def test_the_generator_lists_the_limits_of_good_job
    append("Gemfile", %(gem "good_job"\n))
    append("app/jobs/sync_job.rb", <<~RUBY)
      class SyncJob < ApplicationJob
        include GoodJob::ActiveJobExtensions::Concurrency
        good_job_control_concurrency_with perform_limit: 2, total_limit: 5, key: -> { arguments.first }
      end
    RUBY

    output = switch(migrate: "! bin/rails db:migrate")
    assert_includes output, "total_limit: 5 has no effect, and vtq has no equivalent"
    line = output[/SyncJob: GoodJob's perform_limit: 2 has no effect. Write instead: (.*)/, 1]
    append("app/jobs/sync_job.rb", "SyncJob.#{line.sub('YOUR_KEY', 'arguments.first')}\n")
    runner("4.times { |number| SyncJob.perform_later(7, number) }")

    assert_equal [["2"]], query("development", "SELECT count(*) FROM vtq.read('default', '1 min', 10)")
    refute_includes read("log/development.log"), "perform_limit"
  end

  def test_an_iteration_resumes_after_a_deployment
    append("Gemfile", %(gem "job-iteration"\n))
    append("app/jobs/count_job.rb", <<~'RUBY')
      class CountJob < ApplicationJob
        include JobIteration::Iteration

        def build_enumerator(cursor:) = enumerator_builder.times(4, cursor:)

        def each_iteration(number)
          File.write("log/lines", "#{number}\n", mode: "a")
          sleep 0.05 until number != 1 || queue_adapter.stopping?
        end
      end
    RUBY
    switch
    runner("CountJob.perform_later")

    with_worker { wait_until { lines.include?("1") } }
    assert_equal %w[0 1], lines
    shell("bin/jobs --once")

    assert_equal %w[0 1 2 3], lines
  end

  private

  def switch(migrate: "bin/rails db:migrate")
    append("Gemfile", %(gem "vtq-rails"\n))
    shell("bundle install --local --no-cache && bin/rails generate vtq:install && bin/rails db:create")
      .concat(shell(migrate))
  end

  def lines
    append("log/lines", "")
    read("log/lines").lines(chomp: true)
  end

  def write_solid_queue_application
    @environment.update("RAILS_ENV" => "production", "SECRET_KEY_BASE" => "test")
    append("Gemfile", %(gem "solid_queue"\n))
    File.write("#{@root}/config/database.yml", <<~YAML)
      production:
        primary: {adapter: postgresql, database: #{@name}_primary}
        queue: {adapter: postgresql, database: #{@name}_queue, migrations_paths: db/queue_migrate}
    YAML
    append("app/jobs/export_job.rb", <<~'RUBY')
      class ExportJob < ApplicationJob
        limits_concurrency to: 1, key: ->(name) { name }, duration: 1.hour

        def self.note(text) = File.write("log/lines", "#{text}\n", mode: "a")

        def perform(name)
          ExportJob.note("begin #{name}")
          sleep 0.5
          ExportJob.note("end #{name}")
        end
      end
    RUBY
    shell("bundle install --local --no-cache && bin/rails generate solid_queue:install && bin/rails db:prepare")
    append("config/recurring.yml", "  export: {class: ExportJob, args: [scheduled], schedule: every 2 seconds}\n")
    append("config/recurring.yml", %(  note: {command: "ExportJob.note(:command)", schedule: every 2 seconds}\n))
  end
end
