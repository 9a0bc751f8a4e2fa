# frozen_string_literal: true

class RecurringTest < Scenario
  def teardown
    super
    FileUtils.rm_f(Vtq::Recurring.path)
    column("SELECT vtq.schedule_remove(name) FROM vtq.schedule_list()")
  end

  def test_a_job_keeps_its_arguments_and_the_options_of_its_class
    declare(<<~YAML)
      production:
        other: {class: MissingJob, schedule: every day}
      development:
        export: {class: "LimitedJob::Scheduled", args: [a, {size: <%= 3 + 4 %>}], priority: 2, schedule: "@yearly"}
    YAML
    2.times { run_schedule("export") }

    options = "concat_ws(' ', exclusive_key, policy ->> 'timeout', max_attempts, priority)"
    assert_equal ["LimitedJob::Scheduled/a#1 none 2 2"] * 2, column("SELECT #{options} FROM vtq.#{queue}")
    run_once
    assert_equal ["a", "7 Time #{queue}/1", "a", "7 Time #{queue}/2"], notes
  end

  def test_an_interval_is_not_converted_to_cron
    declare(%(sync: {command: "1", queue: #{queue}, schedule: "@every 90m"}))

    assert_equal [["@every 5400s"], ["once"]], [schedules("cron"), schedules("missed")]
  end

  def test_a_command_comes_from_the_file_and_never_from_a_payload
    create_queue(max_attempts: 1)
    declare(%(note: {command: "Note.create!(text: defined?(Delivery).inspect)", queue: #{queue}, schedule: "@yearly"}))
    run_schedule("note")
    Vtq::CommandJob.set(queue:).perform_later("Note.create!(text: 'payload')")

    run_once

    assert_equal [["nil"], ["Vtq::Error"]], [notes, dead]
  end

  def test_only_undeclared_schedules_of_this_application_are_removed
    declare(entries("a", "b"))
    column("SELECT vtq.schedule_add('rails/shop2/b', '@yearly', '#{queue}', '1')")
    column("SELECT vtq.schedule_pause('rails/shop/a')")

    declare(entries("a"))
    assert_equal [%w[rails/shop/a rails/shop2/b], "paused"], [schedules, schedules("state").first]

    File.delete(Vtq::Recurring.path)
    assert_output("", /does not exist/) { Vtq::Recurring.apply }
    assert_equal 2, schedules.size

    declare("development:\n")
    assert_equal %w[rails/shop2/b], schedules
  end

  def test_a_worker_with_an_old_file_restores_nothing
    Vtq::Recurring.path.write(entries("a"))
    start_workers(count: 1)

    assert_empty schedules
  end

  def test_a_starting_worker_names_the_entries_that_are_not_stored
    declare(entries("a"))
    Vtq::Recurring.path.write(entries("a", "b"))

    assert_includes run_once.log, "until the next db:migrate: rails/shop/b\n"
  end

  def test_a_starting_worker_does_not_wait_for_the_creation_of_an_entrys_queue
    create_queue
    declare(entries("a"))
    Vtq::Recurring.path.write("b: {class: NoteJob, queue: #{queue}_new, priority: 1, schedule: '@yearly'}")

    ActiveRecord::Base.transaction do
      column("SELECT vtq.create_queue('#{queue}_new')")
      assert_includes run_once.log, "until the next db:migrate: rails/shop/b\n"
    end
  end

  def test_a_worker_starts_although_the_database_does_not_answer
    declare(entries("a"))
    url = ENV.fetch("DATABASE_URL")
    TCPServer.open("127.0.0.1", 0) do |silent|
      ENV["DATABASE_URL"] = "postgres://postgres@127.0.0.1:#{silent.addr[1]}/silent"
      worker = spawn_worker
      wait_until { worker.log.include?("waiting for the database") }
    end
  ensure
    ENV["DATABASE_URL"] = url
  end

  def test_a_worker_compares_its_entries_although_an_initializer_has_the_only_connection
    create_queue
    Vtq::Recurring.path.write(entries("b"))
    initializer = Rails.root.join("config/initializers/connection.rb").tap { _1.dirname.mkpath }
    initializer.write(<<~RUBY)
      Rails.application.config.after_initialize do
        ActiveRecord::Base.establish_connection(url: ENV.fetch("DATABASE_URL"), pool: 1)
        ActiveRecord::Base.lease_connection
      end
    RUBY

    assert_includes run_once.log, "until the next db:migrate: rails/shop/b\n"
  ensure
    initializer&.delete
  end

  def test_a_change_is_reported_with_both_values_and_no_arguments
    declare("a: {class: NoteJob, args: secret, schedule: 0 0 1 * *}\n#{entries('b', 'c')}")

    assert_equal <<~TEXT, declare("a: {class: NoteJob, args: other, schedule: 0 0 * * *}\n#{entries('c', 'd')}")
      vtq: changed the schedule rails/shop/a: cron from "0 0 1 * *" to "0 0 * * *", a different payload, header or key
      vtq: removed the schedule rails/shop/b, which ran at "0 0 1 1 *"
    TEXT
  end

  def test_doctor_reports_what_an_old_container_has_stored
    create_queue
    new = entries_at(a: 2, b: 2)
    declare(new)
    start_workers(count: 1)
    wait_until { column("SELECT 1 FROM vtq._worker WHERE declared ? 'schedule rails/shop/b'").any? }
    assert_empty differing_later

    declare(entries_at(a: 1, c: 1))

    assert_equal %w[a b].map { "schedule rails/shop/#{_1}" }, differing_later
    declare(new)
    assert_empty differing_later
  end

  def test_a_new_command_waits_for_a_worker_that_has_it
    create_queue(max_attempts: 1)
    entry = %(added: {command: "Note.create!(text: 'ran')", queue: #{queue}, schedule: "@yearly"})
    declare(entry)
    run_schedule("added")
    Vtq::Recurring.path.write("")
    run_once
    assert_equal ["deferred"], history("outcome").uniq

    declare(entry)
    column("SELECT vtq.run_now('#{queue}', 1)")
    run_once
    assert_equal ["ran"], notes
  end

  def test_long_names_are_shortened_and_stay_distinct
    keys = ["a" * 89, "a" * 90, "a" * 91, "é" * 60]
    declare(entries(*keys))

    assert_empty declare(entries(*keys))
    assert_equal 4, schedules.size
    assert_includes schedules, "rails/shop/#{keys.first}"
  end

  def test_an_invalid_entry_changes_nothing
    declare(entries("old"))
    {
      "class: Note, schedule: every day" => /"Note", but must name a class/,
      "schedule: every day" => /a class or a command/,
      "class: NoteJob, schedule: every day, priority: high" => /"high", but must be an integer/,
      "class: NoteJob, schedule: sometimes" => /"sometimes", but must be a cron/,
      "class: NoteJob, schedule: every day at 9:15 and 17:30" => /one cron expression/,
      "class: NoteJob, schedule: 0 0 -2 * *" => /only the last day/,
      "class: NoteJob, schedule: 0 0 * * 1%2" => /does not support %/,
      "class: NoteJob, schedule: 0 0 1 * 1&" => /does not support &/,
      "class: NoteJob, schedule: 0~9 0 * * *" => /does not support ~/,
      "class: 'NoteJob::Configured', args: [a, {timeout: -1}], schedule: every day" => /timeout/
    }.each do |options, message|
      error = assert_raises(Vtq::Error, options) { declare("#{entries('new')}bad: {#{options}}") }

      assert_match(%r{bad in config/recurring.yml: .*#{message}}, error.message)
      assert_equal %w[rails/shop/old], schedules
    end
  end

  def test_a_misplaced_entry_removes_nothing
    declare(entries("a"))
    {
      "development:\n  a:\n  class: NoteJob\n  schedule: every day" => /indentation/,
      "class: NoteJob\nschedule: every day" => /indentation/,
      "- a" => /must map names/,
      "developmnet:\n  #{entries('a')}" => /section developmnet/
    }.each { |text, message| assert_match message, assert_raises(Vtq::Error) { declare(text) }.message }

    assert_empty declare("shared: &shared\n  #{entries('a')}development:\n  <<: *shared")
    assert_equal %w[rails/shop/a], schedules
  end

  def test_surprising_entries_give_warnings
    assert_empty declare("a: {class: NoteJob, schedule: every 15 minutes, description: Fine}")
    assert_match(/b in .* outside the section/, declare("development:\n  #{entries('a', 'b')}"))
    assert_match(/syntax error/, declare("a: {command: puts(1, schedule: every day}"))
    assert_match(/does not keep that interval/, declare("a: {class: NoteJob, schedule: every 90 minutes}"))
    assert_match(/cron has no effect.*has no schedule/m, declare("a: {class: NoteJob, cron: every day}"))
    assert_match(/arg has no effect/, declare("a: {class: NoteJob, arg: 1, schedule: every day}"))
    assert_match(/not apply unique_for/, declare("a: {class: 'NoteJob::UniqueDemoted', schedule: every day}"))
  end

  def test_the_default_zone_is_that_of_the_application
    Rails.configuration.with(time_zone: "Berlin") { declare(entries("a")) }

    assert_equal ["Europe/Berlin"], schedules("timezone")
  end

  # Minitest seeds the random numbers. The zones have no daylight saving time, for which vtq has its own rules.
  def test_the_engine_and_fugit_agree_on_the_next_run
    phrases = ["every day at 9am Asia/Tokyo", "every weekday at 17:30", "every hour at minute 12", "every 6 hours"]
    texts = phrases + Array.new(100) { random_cron }
    declare(texts.each_with_index.to_h { |text, key| [key, { "class" => "NoteJob", "schedule" => text }] }.to_yaml)
    before = Time.now - 60
    start_workers(count: 1)
    wait_until { schedules("state").exclude?("new") }

    assert_empty schedules("cron || ': ' || error").compact
    schedules.zip(schedules("next_at")) do |name, time|
      cron = Fugit.parse(texts[name[/\d+/].to_i])
      cron = Fugit.parse("#{cron.to_cron_s} UTC") unless cron.zone
      assert cron.match?(time), "#{cron.original} does not match #{time}"
      assert_includes before..cron.next_time.to_t, time, cron.original
    end
  end

  private

  def random_cron
    [
      ["", "", "30", "*/20"], %w[0 */7 50-10 5,35], %w[* 3 22-2 */5 24], %w[* * 13 L -1 1,last */10 27-3],
      %w[* * 2 nov-feb */3], %w[* * 0 7 mon-fri fri-mon tue#2 fri#-1 sun#last 1#1,3#3 mon,fri#L], %w[UTC Asia/Kathmandu]
    ].map(&:sample).join(" ").strip
  end

  def entries_at(hours)
    hours.map { |key, hour| "#{key}: {class: NoteJob, args: x, queue: #{queue}, schedule: 0 #{hour} 1 1 *}\n" }.join
  end

  def differing_later
    column("UPDATE vtq._worker SET started_at = now() - interval '16 min'")
    column("UPDATE vtq._declaration SET declared_at = now() - interval '16 min'")
    column("SELECT object FROM vtq._diagnose('{#{queue}}') WHERE code = 'declaration.differs'")
  end

  def entries(*keys)
    keys.map { |key| "#{key}: {class: NoteJob, schedule: '@yearly'}\n" }.join
  end

  # @return [String] the warnings
  def declare(text)
    Vtq::Recurring.path.write(text)
    capture_io { Vtq::Recurring.apply }.last
  end

  def run_schedule(key)
    column("SELECT vtq.schedule_run('rails/shop/#{key}')")
  end

  def schedules(field = "name")
    column(%(SELECT #{field} FROM vtq.schedule_list() WHERE name ^@ 'rails/' ORDER BY name COLLATE "C"))
  end
end
