# frozen_string_literal: true

require_relative "support/application_test"

# Each test follows the manual.
class InstallationTest < ApplicationTest
  MANUAL = File.read("#{GEM}/../../docs/manual/rails.md")

  def setup
    super
    blocks("ruby").each { |code| append(code[/\A# (\S+)/, 1], code) }
  end

  def test_the_manual_runs_as_printed
    forget_installation
    clone = "#{@root}-clone"
    FileUtils.mkdir_p(["#{clone}/clients", "#{clone}/target/release"])
    FileUtils.cp_r(GEM, "#{clone}/clients")
    FileUtils.ln_s(PROGRAM, "#{clone}/target/release/vtq")
    build, example = blocks("console").map { |block| block.gsub(/^\$ /, "") }

    shell(build.sub(/^cargo build.*/, "").sub("~/shop", @root), chdir: clone)
    assert_includes shell(example.sub("bundle install", "bundle install --local")), blocks("text output").first

    shell("bin/rails runner '2.times { SyncJob.perform_later(7) }'")
    assert_equal 1, shell("bundle exec vtq-rails --once").scan("Syncing account 7").size

    append("config/recurring.yml", blocks("yaml").first)
    assert_includes shell("! bin/rails db:migrate"), "bundle add fugit"
    append("Gemfile", %(gem "fugit"\n))
    shell("bundle install --local --no-cache && sed -i s/^production:/development:/ config/recurring.yml")
    shell("bin/rails db:migrate && bin/jobs schedule run rails/#{@name}/greeting")
    procfile = File.read("#{GEM}/../../docs/manual/deploy-worker.md")
    assert_includes shell("#{procfile[%r{^worker: (bin/jobs.*)}, 1]} --once"), "Hello, Ann"
  end

  def test_the_generator_replaces_an_adapter_and_lists_declarations
    append("Gemfile", %(gem "sidekiq"\ngem "fugit"\n))
    append("config/environments/production.rb", "Rails.configuration.active_job.queue_adapter = :sidekiq\n")
    append("config/environments/test.rb", "Rails.configuration.active_job.queue_adapter = :inline\n")
    append("config/sidekiq.yml", ":concurrency: 5\n")
    append("config/recurring.yml", "production: {typo: {class: GretJob, schedule: every day}}\n")
    append("app/jobs/native_job.rb", "class NativeJob\n  include Sidekiq::Job\nend\n")
    append("app/jobs/pay_job.rb", <<~RUBY)
      class PayJob < ApplicationJob
        sidekiq_options retry: false, queue: "pay"
        class Refund < self; end
      end
    RUBY
    append("app/jobs/sync_job.rb", "SyncJob.sidekiq_options retry: 7\n")
    warning = %(PayJob: sidekiq_options queue: "pay" has no effect. Write instead: queue_as "pay")

    output = shell("bundle install --local && bin/rails generate vtq:install")

    assert_equal [warning], output.scan(/\S+ sidekiq_options.*/)
    ["config/sidekiq.yml", "native_job.rb:2", "GretJob"].each { |text| assert_includes output, text }
    assert_includes read("config/environments/production.rb"), "queue_adapter = :vtq"
    assert_includes read("config/environments/test.rb"), "queue_adapter = :inline"
    assert_empty shell("cp -r config tmp && bin/rails generate vtq:install >/dev/null && diff -r config tmp/config")

    append("config/environments/development.rb", <<~RUBY)
      Rails.configuration.active_job.queue_adapter = :vtq
      Rails.configuration.eager_load = true
    RUBY
    assert_equal 1, shell("bin/rails db:prepare && bin/jobs start --once").scan(warning).size
    runner("[PayJob, PayJob, PayJob::Refund].each(&:perform_later)")
    assert_equal 1, read("log/development.log").scan(warning).size
  end

  def test_an_application_without_the_configuration_keeps_the_defaults
    append("config/recurring.yml", "greeting: {class: GreetJob, args: Ann, schedule: every day}\n")
    shell("bundle install --local && bin/rails db:prepare")
    runner("GreetJob.queue_adapter = :vtq; GreetJob.perform_later(1)")

    assert_empty query("development", "SELECT name FROM vtq.schedule_list()")
    assert_equal [[nil]], query("development", "SELECT policy FROM vtq.default")
    assert_includes shell("bundle exec vtq-rails --once"), "config/recurring.yml is not read"
  end

  def test_the_variable_of_solid_queue_skips_schedules_only_through_the_initializer
    append("Gemfile", %(gem "fugit"\n))
    append("config/application.rb", "module SolidQueue; end\n")
    append("config/recurring.yml", "greeting: {class: GreetJob, args: Ann, schedule: every day}\n")
    shell("bundle install --local && bin/rails generate vtq:install")

    assert_includes runner('p ActiveSupport::ConfigurationFile.parse(ENV["SOLID_QUEUE_RECURRING_SCHEDULE"])'), "{}"
    assert_includes shell("SOLID_QUEUE_SKIP_RECURRING=true bin/rails db:prepare"), "no schedule was changed"
    assert_includes shell("SOLID_QUEUE_SKIP_RECURRING=false bin/rails db:prepare"), "added the schedule"

    # Without config.vtq.skip_recurring, the variable applies only to Solid Queue.
    File.write("#{@root}/config/initializers/vtq.rb", <<~RUBY)
      Rails.application.config.vtq.recurring = "config/recurring.yml"
      ENV["SOLID_QUEUE_SKIP_RECURRING"] = "true"
    RUBY
    assert_includes shell("sed -i s/day/hour/ config/recurring.yml && bin/rails db:prepare"), "changed the schedule"
  end

  def test_tests_with_the_test_adapter_need_no_program
    append("test/greet_test.rb", <<~RUBY)
      require "test_helper"

      class GreetTest < ActiveJob::TestCase
        2.times { |number| test(number.to_s) { assert_enqueued_jobs(1) { GreetJob.perform_later("Ann") } } }
      end
    RUBY
    forget_installation
    @environment["RAILS_ENV"] = "test"
    shell("#{GEM}/scripts/pack vendor/cache && bundle install --local --no-cache")
    shell("bin/rails generate vtq:install && bin/rails db:create db:migrate")

    assert_match(/2 runs.* 0 failures, 0 errors/, shell("PARALLEL_WORKERS=2 bin/rails test"))
    refute installed?("test")
  end

  def test_schema_rb_and_parallel_tests
    check_schema_format(:ruby, "db/schema.rb")
  end

  def test_structure_sql_and_parallel_tests
    check_schema_format(:sql, "db/structure.sql")
  end

  def test_only_the_primary_of_several_databases_gets_vtq
    File.write("#{@root}/config/database.yml", <<~YAML)
      development:
        cache: {adapter: postgresql, database: #{@name}_cache}
        primary: {adapter: postgresql, database: #{@name}_primary}
    YAML

    shell("bundle install --local && bin/rails db:create db:migrate")

    assert_equal [true, false], [installed?("primary"), installed?("cache")]
  end

  def test_a_missing_program_or_schema_is_explained
    shell("bundle install --local && bin/rails generate vtq:install && bin/rails db:create")

    assert_includes shell("! VTQ_BINARY=./missing bin/rails db:migrate"), "set VTQ_BINARY"
    assert_includes shell("! bin/rails runner 'GreetJob.perform_later(1)'"), "run bin/rails db:migrate"
  end

  private

  def check_schema_format(format, dump)
    append("config/application.rb", "Rails.application.config.active_record.schema_format = :#{format}\n")
    append("test/enqueue_test.rb", <<~RUBY)
      require "test_helper"
      GreetJob.queue_adapter = :vtq

      class EnqueueTest < ActiveSupport::TestCase
        4.times do |number|
          test number.to_s do
            GreetJob.perform_later(Order.first!)
            assert_equal 1, Order.lease_connection.select_value("SELECT vtq.count('default')")
          end
        end
      end
    RUBY

    shell("bundle install --local && bin/rails generate model Order && bin/rails db:create db:migrate")
    refute_includes File.read("#{@root}/#{dump}"), "vtq"
    shell("bin/rails db:reset")
    assert installed?("development")

    # The second round has current databases without vtq, as when an existing application adds the gem.
    2.times do
      assert_includes shell("PARALLEL_WORKERS=2 bin/rails test"), "4 runs, 4 assertions, 0 failures, 0 errors"
      # Rails 8.1 has changed the separator before a worker's number.
      databases = query("test", "SELECT substring(datname, 'test.*') FROM pg_database WHERE datname ~ '#{@name}_test'")
      assert_equal 3, databases.size
      databases.flatten.each do |database|
        assert installed?(database), database
        query(database, "SET client_min_messages = warning; DROP SCHEMA vtq CASCADE")
      end
    end
  end

  def blocks(language)
    MANUAL.scan(/^```#{language}\n(.*?)^```/m).flatten
  end
end
