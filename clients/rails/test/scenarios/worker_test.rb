# frozen_string_literal: true

class WorkerTest < Scenario
  def test_smaller_priorities_run_first_in_a_queue_with_any_name
    priorities = [30, 20, nil, 7, 4, 3, 2, 1, -1, -20]
    priorities.each { |priority| NoteJob.set(queue: "Shop:mail", priority:).perform_later(priority) }

    assert_equal 0, spawn_worker("--queues=Shop:mail: 1", "--once").exit_code

    assert_equal ["-20", "-1", "", "1", "2", "3", "4", "7", "20", "30"], notes
  end

  def test_every_default_thread_gets_a_connection
    names = [queue, "#{queue}_b"]
    (names * 5).each { |name| NoteJob::Holding.set(queue: name).perform_later(10) }

    worker = run_once(names.join("; "))

    assert_equal 10, notes.count("together")
    assert_includes worker.log, "grows from 5 to 10"
  end

  def test_too_many_threads_and_a_weight_give_warnings
    create_queue
    column("SELECT vtq.create_queue('7')")
    NoteJob.set(queue: "7").perform_later("numbered")

    log = run_once("#{queue},2: 3; #{queue}_b,7: 3").log

    assert_includes log, "asks for 6 threads"
    assert_includes log, "ignores the 2 after #{queue}"
    assert_equal [[nil], ["numbered"]], [column(%(SELECT to_regclass('vtq."2"')::text)), notes]
  end

  def test_jobs_of_other_languages_wait_with_a_warning
    column("SELECT vtq.create_queue('#{queue}')")
    kinds = ["send-mail", "shop.tasks.ship", 'App\Jobs\Greet', "Note", nil]
    messages = JSON.generate(kinds.map { |kind| { queue:, kind:, payload: { to: "Ann" } }.compact })
    column("SELECT msg_id FROM vtq.enqueue('#{messages}')")

    worker, = start_workers(count: 1, queues: "#{queue}*")
    wait_until { history("msg_id").uniq.size == kinds.size }
    worker.stop

    assert_equal [kinds.size, ["deferred"]], [queued.size, history("outcome").uniq - ["released"]]
    assert_equal kinds.size, worker.log.scan('"event":"unknown_kind","level":"warn"').size
  end

  def test_a_job_that_no_worker_takes_is_dead_lettered_with_a_logged_error
    column("SELECT vtq.create_queue('#{queue}')")
    message = JSON.generate(queue:, kind: "ship", payload: {}, max_attempts: 1)
    column("SELECT msg_id FROM vtq.enqueue('#{message}')")

    worker, = start_workers(count: 1)
    wait_until do
      column("SELECT vtq.run_now('#{queue}', 1)")
      dead.any?
    end
    worker.stop

    assert_equal ["UnknownKind"], dead
    assert_match(/"ending":"dead".*"level":"error"/, worker.log)
  end

  def test_a_crash_charges_only_its_job
    start_workers
    ActiveJob.perform_all_later(Array.new(6) { NoteJob::Gated.new })
    wait_until { notes.size == 6 }

    NoteJob::Broken.perform_later("crash")
    wait_until { history("msg_id").include?(7) }
    open_gate
    drain

    assert_equal [["crashed"], (1..6).to_a], [dead, completed]
  end

  def test_a_hung_job_is_stopped_and_its_error_shows_where
    start_workers
    NoteJob::Hanging.perform_later
    drain

    assert_equal [%w[timed_out timed_out], ["timed_out"]], [history("outcome") - ["released"], dead]
    assert_match(/note_job\.rb/, history("error_detail").join)
  end

  def test_a_leaking_process_is_replaced
    start_workers("--max-memory-mb", "250")
    NoteJob::Broken.perform_later("leak")
    drain

    wait_until { ended?(Note.first.pid) }

    assert_equal [["leak"], [1]], [notes, completed]
  end

  def test_a_deployment_finishes_or_resumes_jobs_and_runs_a_new_class
    old = start_workers
    ActiveJob.perform_all_later(NoteJob::Gated.new("gated"), NoteJob::Resumable.new("resumable"))
    message = JSON.generate(queue:, kind: "#{queue}_job".camelize, payload: { arguments: ["new"] })
    column("SELECT msg_id FROM vtq.enqueue('#{message}')")
    wait_until { notes.size == 2 && history("msg_id").include?(3) }

    old.each { |worker| worker.signal("TERM") }
    wait_until { history("msg_id").include?(2) }
    open_gate
    assert_equal [0, 0], old.map(&:exit_code)
    File.write("app/jobs/#{queue}_job.rb", "class #{"#{queue}_job".camelize} < NoteJob; end")
    start_workers
    drain

    assert_equal({ "gated" => 1, "resumable" => 2, "resumed at 7" => 1, "new" => 1 }, notes.tally)
    assert_empty history("error_class").compact
  end

  def test_a_job_that_outlasts_the_drain_is_released
    workers = start_workers("--drain-timeout", "1s")
    NoteJob::Gated.perform_later
    wait_until { notes.any? }

    workers.each { |worker| worker.signal("TERM") }

    assert_equal [0, 3], workers.map(&:exit_code).sort
    assert_equal [[1], ["released"]], [queued, history("outcome")]
  end

  def test_a_job_that_returns_because_the_worker_is_stopping_is_released
    worker, = start_workers(count: 1)
    NoteJob::Yielding.perform_later
    wait_until { notes.any? }

    assert_equal 0, worker.stop

    assert_equal [[], [0]], [completed, column("SELECT attempts FROM vtq.find('#{queue}') WHERE state = 'ready'")]
    open_gate
    run_once
    assert_equal [1], completed
  end

  def test_a_job_that_finishes_after_the_drain_timeout_is_done
    worker, = start_workers("--drain-timeout", "10ms", "--grace", "1m", count: 1)
    NoteJob::Gated.perform_later
    wait_until { notes.any? }

    worker.signal("TERM")
    wait_until { worker.log.include?('"event":"cancelled"') }
    open_gate
    worker.exit_code

    assert_equal [1], completed
  end

  def test_the_job_of_a_killed_worker_runs_on_the_other_one
    victim, = start_workers("--vt", "6s", count: 1)
    NoteJob::Gated.perform_later
    wait_until { notes.any? }
    start_workers(count: 1)
    # A worker reports the start of a first delivery late.
    wait_until { column(%(SELECT 1 FROM vtq."#{queue}" AS m WHERE NOT vtq._is_unstarted(m))).any? }

    victim.signal("KILL")
    wait_until { ended?(Note.first.pid) }
    open_gate
    drain

    assert_equal [2, [1], ["abandoned"]], [notes.size, completed, history("outcome")]
  end

  def test_a_database_restart_loses_and_repeats_nothing
    workers = start_workers("--vt", "2m")
    ActiveJob.perform_all_later(Array.new(10) { |number| NoteJob::Gated.new(number) })
    wait_until { notes.size == 10 }

    SERVER.stop
    open_gate
    SERVER.start
    wait_until { suppress(ActiveRecord::ActiveRecordError) { queued.empty? } }
    ActiveJob.perform_all_later((10...30).map { |number| NoteJob::Configured.new(number) })
    drain

    assert_equal (0...30).to_a, notes.map(&:to_i).sort
    assert_equal [0, 0], workers.map(&:stop)
  end

  private

  # An orphan stays a zombie if the container's first process does not reap it.
  def ended?(pid)
    File.read("/proc/#{pid}/status").include?("zombie")
  rescue Errno::ENOENT, Errno::ESRCH
    true
  end
end
