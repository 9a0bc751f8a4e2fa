# frozen_string_literal: true

class TimeoutTest < Scenario
  def setup
    super
    start_workers("--grace", "1m", count: 1)
  end

  def test_only_a_job_that_has_done_its_work_succeeds_after_the_timeout
    ActiveJob.perform_all_later(LateJob.new("late"), LateJob::Failing.new, LateJob::Quitting.new)
    drain

    assert_equal [[1], %w[timed_out timed_out]], [completed, dead]
    assert_equal [1, 1], [notes.count("late"), notes.grep(/reported LateJob /).size]
  end

  def test_a_continuation_resumes_after_each_timeout
    LateJob::Walking.perform_later(3)
    drain

    assert_equal [[1], ["item 1", "item 2", "item 3"]], [completed, notes.grep(/item/)]
    assert_includes notes, "reported LateJob::Walking true"
  end
end
