# frozen_string_literal: true

require "rails/generators"

class GeneratorTest < Minitest::Test
  def setup
    @root = Pathname(Dir.mktmpdir)
  end

  def teardown
    @root.rmtree
  end

  def test_the_puma_plugin_is_converted_with_its_condition
    output = generate("config/puma.rb" => <<~RUBY, "config/puma/staging.rb" => %(plugin("solid_queue")\n))
      # plugin :solid_queue
      plugin :solid_queue if ENV["SOLID_QUEUE_IN_PUMA"]
      plugin :solid_queue_monitor
      solid_queue_mode :async
    RUBY

    assert_equal <<~RUBY, @root.join("config/puma.rb").read
      # plugin :solid_queue
      plugin :vtq if ENV["SOLID_QUEUE_IN_PUMA"]
      plugin :solid_queue_monitor
      # solid_queue_mode :async
    RUBY
    assert_equal "plugin(:vtq)\n", @root.join("config/puma/staging.rb").read
    assert_includes output, "bin/rails solid_queue:start"
  end

  def test_the_lines_that_bin_jobs_loses_are_listed
    output = generate("bin/jobs" => <<~RUBY)
      #!/usr/bin/env ruby

      require_relative "../config/environment"
      require "solid_queue/cli"
      SolidQueue.on_start do
        FileUtils.touch("tmp/healthy")
      end
      SolidQueue::Cli.start(ARGV)
    RUBY

    assert_match(/on_start do\n.*healthy/, output)
    refute_match(/require|ARGV/, output)
  end

  def test_queries_of_the_old_queue_are_listed_and_keywords_are_not
    output = generate("config/sidekiq.yml" => "schedule:\n", "app/jobs/guard.rb" => <<~RUBY)
      SolidQueue::Job.exists?
      SolidQueue::ReadyExecution.count
      GoodJob::Job.count
      Sidekiq::ScheduledSet.new
      limits_concurrency key: :id, on_conflict: :discard
      report(
        schedule: weekly,
        max_retries: 3
      )
    RUBY

    assert_equal %w[1 2 3 4 5], output.scan(/guard.rb:(\d+)/).flatten
    assert_includes output, "enqueue_after_transaction_commit"
    assert_includes output, "config/sidekiq.yml:1"
  end

  private

  # @return [String] the generator's output
  def generate(files)
    files.merge("config/application.rb" => "config.active_job.queue_adapter = :solid_queue\n").each do |path, text|
      @root.join(path).tap { _1.dirname.mkpath }.write(text)
    end
    capture_io { Rails::Generators.invoke("vtq:install", [], destination_root: @root, behavior: :invoke) }.first
  end
end
