# frozen_string_literal: true

# The declarations of an application that comes from Solid Queue.
class LimitedJob < NoteJob
  limits_concurrency to: 1, key: ->(subject, **) { subject }, duration: 5.minutes

  class Three < self
    limits_concurrency to: 3, key: ->(subject) { subject }
  end

  class Discarding < self
    limits_concurrency to: 2, key: :all, on_conflict: :discard
  end

  class AlsoDiscarding < self
    limits_concurrency to: 2, key: :all, group: "LimitedJob::Discarding", on_conflict: :discard
  end

  class Reading < self
    limits_concurrency key: :all, group: "disk"
  end

  class Writing < self
    limits_concurrency key: :all, group: ->(*) { "disk" }
  end

  class Grouped < self
    vtq_options group_key: "own"
  end

  class Scheduled < self
    vtq_options timeout: "none"

    def perform(_subject, size:)
      Note.create!(text: "#{size} #{enqueued_at.class} #{job_id}")
    end
  end

  class OwnLock < NoteJob
    class_attribute :concurrency_key, default: "mine"

    def concurrency_limited? = true
  end
end
