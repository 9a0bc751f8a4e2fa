# frozen_string_literal: true

require "open3"
require "securerandom"
require_relative "support/server"

Server.new
require "minitest/autorun"

# Each test follows the manual in an application that `rails new` has made.
class InstallationTest < Minitest::Test
  GEM = File.expand_path("..", __dir__)
  MANUAL = File.read("#{GEM}/../../docs/manual/rails.md")
  SKIPPED = %w[bundle git docker bootsnap dev-gems rubocop brakeman ci action-cable].freeze

  def setup
    @name = "shop#{SecureRandom.hex(4)}"
    @root = File.expand_path("../#{@name}")
    @environment = {}
    skipped = SKIPPED.map { |part| "--skip-#{part}" }.join(" ")
    shell("rails new #{@name} --api --database=postgresql #{skipped}", chdir: "..")
    blocks("ruby").each { |code| append(code[/\A# (\S+)/, 1], code) }
  end

  def test_the_manual_runs_as_printed
    @environment = { "GEM_HOME" => "#{@root}-gems" }
    clone = "#{@root}-clone"
    FileUtils.mkdir_p("#{clone}/clients")
    FileUtils.cp_r(GEM, "#{clone}/clients")
    build, example = blocks("console").map { |block| block.gsub(/^\$ /, "") }

    shell(build, chdir: clone)
    assert_includes shell(example), blocks("text output").first

    shell("bin/rails runner '2.times { SyncJob.perform_later(7) }'")
    assert_equal 1, shell("bundle exec vtq-rails --once").scan("Syncing account 7").size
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
    shell("bundle install --local && bin/rails db:create")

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
      %w[test test-0 test-1].each do |database|
        assert installed?(database), database
        query(database, "SET client_min_messages = warning; DROP SCHEMA vtq CASCADE")
      end
    end
  end

  def blocks(language)
    MANUAL.scan(/^```#{language}\n(.*?)^```/m).flatten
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
