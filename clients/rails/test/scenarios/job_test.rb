# frozen_string_literal: true

class JobTest < Scenario
  def setup
    super
    wait_until { Scenario.shared_workers.all?(&:ready?) }
  end

  def test_arguments_arrive_unchanged
    value = { resize: [1.0, 1e20, 2**70], saver: { "zz" => "a\0b", "é" => BigDecimal("1.1") }, a: Date.new(2026, 1, 2) }

    NoteJob.perform_later(value)
    drain

    assert_equal [value.inspect], notes
  end

  def test_each_job_runs_once_and_a_future_job_waits
    future = NoteJob.set(wait: 1.hour).perform_later("future")

    ActiveJob.perform_all_later(Array.new(200) { |number| NoteJob.new(number) })
    wait_until { queued == [future.provider_job_id] }

    assert_equal (0...200).map(&:to_s).sort, notes.sort
  end

  def test_retry_on_keeps_one_message_and_its_place_in_the_group
    ActiveJob.perform_all_later(NoteJob::Retried.new("a"), NoteJob::Configured.new("b", group_key: "group"))
    drain

    assert_equal %w[a a a a a a a b], notes
    assert_equal (1..7).map { |number| "execution #{number}" }, history("error_message")
    assert_equal [[1], [2], ["NoteJob::Busy"]], [history("msg_id").uniq, completed, dead]
    assert_match(/note_job\.rb/, history("error_detail").first)
  end

  def test_the_commands_show_the_class_and_its_error
    NoteJob::Retried.perform_later("a")
    drain

    assert_match(/NoteJob::Retried.*NoteJob::Busy/, vtq("dlq", "list", queue))
    assert_includes vtq("dlq", "list", queue), "had 7 deliveries"
    assert_includes vtq("attempts", "#{queue}/1"), "execution 3"
    wait_until { column("SELECT kind FROM vtq.kind_figures('#{queue}')").any? }
    assert_includes vtq("queue", "show", queue), "NoteJob::Retried"
  end

  def test_a_retry_from_the_web_ui_restores_the_attempts
    NoteJob::Retried.perform_later("a")
    drain

    with_web_ui do |http, headers|
      page = http.get("/q/#{queue}/1", headers).body
      ["NoteJob::Retried", "NoteJob::Busy", "execution 3", "seven runs"].each { |text| assert_includes page, text }
      assert_equal "303", http.post(page[%r{action="([^"]*/redrive)"}, 1], "", headers).code
    end
    drain

    assert_equal (1..7).map { |number| "execution #{number}" } * 2, history("error_message")
  end

  def test_a_retry_waits_and_keeps_its_count_when_it_is_moved
    NoteJob::Patient.perform_later
    wait_until { history("outcome").any? }
    assert_equal [true], history("vt > ended_at + interval '30 min'")

    source = queue
    @queue = "#{source}_moved"
    column("SELECT vtq.create_queue('#{queue}')")
    column("SELECT vtq.move_all(queue => '#{source}', filter => '{}', to_queue => '#{queue}')::text")
    column("SELECT vtq.run_now_all('#{queue}', '{}')::text")
    drain

    assert_equal "execution 2", history("error_message").last
  end

  def test_an_error_after_retry_job_does_not_cancel_the_retry
    NoteJob::Reraised.perform_later
    wait_until { history("outcome").any? }

    assert_equal [true], history("vt > ended_at + interval '30 min'")
    assert_equal [["deferred"], ["execution 1"]], [history("outcome"), history("error_message")]
  end

  def test_a_job_that_replaces_a_retry_does_not_inherit_its_state
    NoteJob::Replaced.perform_later("old")
    wait_until { history("outcome").any? }

    assert NoteJob::Replaced.perform_later("new")
    column("SELECT vtq.run_now_all('#{queue}', '{}')::text")
    wait_until { history("error_message").compact.size == 2 }

    assert_equal [%w[old new], ["execution 1"] * 2], [notes, history("error_message").compact]
  end

  def test_retries_do_not_use_up_the_steps_of_a_message
    NoteJob::Retried.perform_later("a")
    drain

    assert_equal ["Active Job retry 6"], column("SELECT name FROM vtq.steps('#{queue}', 1)")
  end

  def test_a_retry_with_another_priority_replaces_the_message
    NoteJob::Demoted.perform_later
    drain
    assert_equal [3, [1], [50]], [notes.size, completed, column("SELECT priority FROM vtq.#{queue}_dlq")]

    column("SELECT vtq.redrive('#{queue}', 2)")
    drain
    assert_equal 6, notes.size
  end

  def test_a_retry_with_another_priority_does_not_lose_a_unique_job
    NoteJob::UniqueDemoted.perform_later
    drain

    assert_equal [3, [], ["NoteJob::Busy"]], [notes.size, completed, dead]
  end

  def test_handled_errors_complete_the_job
    ActiveJob.perform_all_later(NoteJob::Discarded.new("discarded"), NoteJob::Excused.new("excused"))
    drain

    assert_equal({ "discarded" => 1, "excused" => 2, "gave up" => 1 }, notes.tally)
    assert_equal [1, 2], completed
  end

  def test_unhandled_errors_use_max_attempts
    ActiveJob.perform_all_later(%w[bytes exit thread].map { |how| NoteJob::Broken.new(how) })
    drain

    assert_equal [[2, 2, 2], %w[RuntimeError SystemExit ThreadKilled]], [notes.tally.values, dead]
  end

  def test_jobs_with_an_exclusive_key_do_not_overlap
    ActiveJob.perform_all_later(Array.new(4) { NoteJob::Exclusive.new("begin") })
    drain

    assert_equal %w[begin end] * 4, notes
  end

  def test_a_schedule_can_send_a_job
    vtq("queue", "create", queue)
    vtq("schedule", "add", queue, "--cron", "0 8 29 2 *", "--queue", queue, "--kind", "NoteJob",
        "--message", '{"arguments": ["Ann"]}')

    vtq("schedule", "run", queue)
    drain

    assert_equal ["Ann"], notes
  end

  def test_a_payload_that_is_no_job_is_dead_lettered
    vtq("queue", "create", queue)
    column(%(SELECT msg_id FROM vtq.enqueue('{"queue": "#{queue}", "kind": "NoteJob", "payload": {"id": 7}}')))
    drain

    assert_equal [[], ["InvalidPayload"]], [notes, dead]
  end

  private

  def queue_prefix
    "shared"
  end

  def with_web_ui
    port = Server.free_port
    token = SecureRandom.hex
    pid = spawn({ "VTQ_TOKEN" => token }, "vtq", "serve", "127.0.0.1:#{port}", "--allow", "read,act",
                %i[out err] => File::NULL)
    http = Net::HTTP.new("127.0.0.1", port, nil)
    wait_until { suppress(Errno::ECONNREFUSED) { http.get("/readyz").code == "200" } }
    yield http, { "Authorization" => "Bearer #{token}" }
  ensure
    Process.kill("TERM", pid)
    Process.wait(pid)
  end
end
