# frozen_string_literal: true

# What Active Job, Sidekiq and other programs expect of a worker.
class AdoptionTest < Scenario
  # Has the options that Sidekiq's method `sidekiq_options` stores.
  class Ported < NoteJob
    class_attribute :sidekiq_options_hash
    vtq_options max_attempts: 20
  end

  def test_after_discard_runs_only_after_the_last_attempt
    NoteJob::Refunded.perform_later("order")

    start_workers(count: 1)
    drain

    assert_equal 3, history("outcome").size
    assert_equal 1, notes.count("refunded")
  end

  def test_the_nearest_of_retry_and_max_attempts_applies
    once = ported("retry" => false)
    overridden = Class.new(once) { vtq_options max_attempts: 4 }
    classes = [once, Class.new(once), overridden, ported("retry" => 2), ported("retry" => true)]

    assert_equal([1, 1, 4, 3, 20], classes.map { |job_class| Vtq::JobOptions.of(job_class.new)[:max_attempts] })
  end

  def test_only_a_lock_without_its_replacement_is_an_ignored_limit
    locked = ported("lock" => :until_executed, "dead" => false)
    classes = [locked, Class.new(locked) { vtq_options unique_key: "key" }, ported("unique_for" => false)]

    assert_equal([1, 0, 0], classes.map { |job_class| Vtq::Declarations.new(job_class).ignored_limits.size })
  end

  def test_a_worker_for_all_queues_uses_no_attempt_of_another_programs_message
    create_queue(max_attempts: 1)
    messages = [{ payload: {} }, { kind: "ship", payload: {} }, { kind: "GoneJob", payload: { arguments: [] } }]
    column("SELECT msg_id FROM vtq.enqueue('#{JSON.generate(messages.map { |message| message.merge(queue:) })}')")
    # They have been deferred for an hour.
    column("UPDATE vtq.#{queue} SET read_ct = 70, refunded_ct = 70 RETURNING msg_id")

    worker = spawn_worker
    wait_until { history("outcome").size >= 3 }
    worker.stop

    assert_equal [[1, 2], ["UnknownKind"]], [queued, dead]
  end

  private

  def ported(options)
    Class.new(Ported) { self.sidekiq_options_hash = options }
  end
end
