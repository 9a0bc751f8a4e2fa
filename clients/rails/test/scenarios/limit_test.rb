# frozen_string_literal: true

class LimitTest < Scenario
  def test_each_key_and_each_class_has_its_own_limit
    note = Note.create!
    [note, Note.find(note.id), "b", "b"].each { |subject| LimitedJob.perform_later(subject) }
    5.times { LimitedJob::Three.perform_later("b") }

    assert_equal [1, 3, 5, 6, 7], lease_all
  end

  def test_classes_of_a_group_share_a_limit_and_all_run
    ActiveJob.perform_all_later(LimitedJob::Reading.new("read"), LimitedJob::Writing.new("write"))
    assert_equal ["disk/all#1"] * 2, column("SELECT exclusive_key FROM vtq.#{queue}")

    run_once

    assert_equal %w[read write], notes.sort
  end

  def test_any_text_can_be_a_key
    (["x" * 2000, "a\0b", "é", nil] * 2).each { |subject| LimitedJob.perform_later(subject) }

    assert_equal [1, 2, 3, 4], lease_all
  end

  def test_a_deserialized_job_has_the_key_of_its_arguments
    ActiveJob::Base.deserialize(LimitedJob.perform_later("a").serialize).enqueue

    assert_equal [[1], [1, 2]], [lease_all, queued]
  end

  def test_a_job_is_discarded_only_when_every_slot_is_taken
    jobs = Array.new(3) { LimitedJob::Discarding.new }
    ActiveJob.perform_all_later(jobs)
    assert_equal [true, true, false], jobs.map(&:successfully_enqueued?)

    column("SELECT vtq.ack_one('#{queue}', #{lease_all.last}, 1)")

    assert LimitedJob::Discarding.perform_later
    refute LimitedJob::Discarding.perform_later
    refute LimitedJob::AlsoDiscarding.perform_later
  end

  def test_a_delayed_job_displaces_none_and_keeps_the_limit
    [1.hour, 1.hour, nil, nil, 1.hour].each { |wait| assert LimitedJob::Discarding.set(wait:).perform_later }
    column("SELECT vtq.run_now_all('#{queue}', '{}')::text")

    assert_equal 2, lease_all.size
  end

  def test_an_own_key_wins_with_a_warning
    LimitedJob::Grouped.perform_later("a")

    assert_equal ["own"], column("SELECT group_key FROM vtq.#{queue}")
    assert_match(/group_key .* overrides/, Vtq::Declarations.warnings([LimitedJob::Grouped]).sole)
  end

  def test_an_attribute_of_the_same_name_is_no_limit
    2.times { LimitedJob::OwnLock.perform_later }

    assert_equal [1, 2], lease_all
  end

  def test_a_limit_that_spans_queues_gives_one_warning
    classes = [LimitedJob::Reading, LimitedJob::Writing]
    assert_empty Vtq::Declarations.warnings(classes)
    assert_match(/each queue separately/, Vtq::Declarations.new(LimitedJob, "other").warnings.sole)

    LimitedJob.const_set(:Elsewhere, Class.new(LimitedJob::Reading) { queue_as :other })

    assert_match(/Elsewhere.*Reading.*Writing.*queue_as/, Vtq::Declarations.warnings(classes).sole)
  end
end
