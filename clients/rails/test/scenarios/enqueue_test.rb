# frozen_string_literal: true

class EnqueueTest < Scenario
  def test_a_rollback_removes_the_job_of_a_new_or_an_existing_queue
    kept = Array.new(2) do
      Note.transaction do
        NoteJob.perform_later("rolled back")
        raise ActiveRecord::Rollback
      end
      NoteJob.perform_later("kept").provider_job_id
    end

    assert_equal kept, queued
  end

  def test_only_a_job_that_asks_for_it_is_enqueued_after_the_commit
    Note.transaction do
      NoteJob::AfterCommit.perform_later
      NoteJob.perform_later
      assert_equal 1, queued.size
    end

    assert_equal 2, queued.size
  end

  def test_a_dropped_queue_is_created_again_in_a_transaction
    NoteJob.perform_later
    column("SELECT vtq.drop_queue('#{queue}')")

    Note.transaction { NoteJob.perform_later }

    assert_equal 1, queued.size
  end

  def test_a_job_goes_to_the_primary_from_any_role_or_shard
    ActiveRecord::Base.connected_to(role: :reading) { NoteJob.perform_later }
    ActiveRecord::Base.connected_to(role: :writing, shard: :other) { NoteJob.perform_later }

    assert_equal 2, queued.size
  end

  def test_similar_names_get_separate_queues
    names = ["a.b", "a_b", "A_b", "a_dlq", "a-dlq", "_a", "é", "è", "*", "x" * 60, "x" * 61]

    ActiveJob.perform_all_later(names.map { |name| NoteJob.new.set(queue: name) })

    names.each { |name| assert_equal [1], queued(Vtq::Queues.stored_name(name)), name }
    assert_raises(Vtq::Error) { NoteJob.set(queue: Vtq::Queues.stored_name("a.b")).perform_later }
  end

  def test_a_duplicate_is_reported
    jobs = ["a", "a", nil].map { |key| NoteJob::Configured.new("", unique_key: key, unique_for: 1.hour) }

    ActiveJob.perform_all_later(jobs)

    assert_equal [true, false, true], jobs.map(&:successfully_enqueued?)
    assert_kind_of Vtq::DuplicateJob, jobs.second.enqueue_error
    refute NoteJob::Configured.perform_later("", unique_key: "a")
    assert NoteJob::Configured.perform_later("", unique_key: "a", on_conflict: :replace)
    assert NoteJob::Configured.perform_later("", unique_key: nil, unique_for: 1.hour)
  end

  def test_a_queue_without_priorities_gets_them_from_its_owner
    create_queue
    Note.transaction do
      column("CREATE ROLE #{queue} IN ROLE pg_read_all_data")
      column("SELECT vtq.grant('#{queue}', '#{queue}', 'send')::text")
      column("SET LOCAL ROLE #{queue}")
      assert_match(/vtq queue set/, assert_raises(Vtq::Error) { NoteJob.set(priority: 3).perform_later }.message)
      NoteJob.perform_later
    end

    NoteJob.set(priority: 3).perform_later

    assert_equal [0, 3], column("SELECT priority FROM vtq.#{queue} ORDER BY msg_id")
  end

  def test_a_range_keeps_exact_priorities
    create_queue(priorities: "-100..100")
    [15, -7, 200].each { |priority| NoteJob.set(priority:).perform_later }

    assert_equal [15, -7, 100], column("SELECT priority FROM vtq.#{queue} ORDER BY msg_id")
  end

  def test_rounded_priorities_give_one_warning
    log = StringIO.new
    ActiveJob::Base.with(logger: Logger.new(log)) do
      [3, 200, 1000].each { |priority| NoteJob.set(priority:).perform_later }
    end

    assert_equal ["rounds priority 200 to 100"], log.string.scan(/rounds priority \d+ to \d+/)
  end

  def test_unsupported_jobs_raise_and_enqueue_nothing
    create_queue(priorities: [0])
    rejected = {
      /priority 3 cannot/ => NoteJob.new.set(priority: 3),
      /must have a name/ => Class.new(NoteJob).new,
      /cannot be written as JSON/ => NoteJob.new("\xff"),
      /group_key .* is a Note/ => NoteJob::Configured.new("", group_key: Note.create!),
      /timeout/ => NoteJob::Configured.new("", timeout: -1)
    }

    rejected.each do |message, job|
      error = assert_raises(StandardError) { ActiveJob.perform_all_later(NoteJob.new, job) }
      assert_match message, error.message
    end

    assert_empty queued
    assert_raises(ArgumentError) { NoteJob.vtq_options(timeuot: 1) }
  end
end
