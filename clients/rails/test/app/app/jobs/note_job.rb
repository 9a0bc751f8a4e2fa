# frozen_string_literal: true

# Each run leaves a note. The subclasses then misbehave.
class NoteJob < ActiveJob::Base
  class Busy < StandardError; end

  vtq_options max_attempts: 2, backoff: { base: 0.1.seconds }

  before_perform { Note.create!(text: arguments.first.to_s, pid: Process.pid) }

  def perform(*); end

  class AfterCommit < self
    self.enqueue_after_transaction_commit = :always
  end

  class Configured < self
    Vtq::JobOptions::NAMES.each { |name| vtq_options name => ->(_text, **options) { options[name] } }
  end

  class Failing < self
    def perform(*)
      raise Busy, "execution #{executions}"
    end
  end

  class Retried < Failing
    vtq_options unique_key: ->(text) { text }, group_key: "group"
    retry_on Busy, wait: 0, attempts: 7
  end

  class Patient < Failing
    retry_on Busy, wait: 1.hour, attempts: 2
  end

  class Replaced < Patient
    vtq_options unique_key: "key", on_conflict: :replace, unique_until: :done
  end

  class Reraised < Failing
    rescue_from Busy do |error|
      retry_job(wait: 1.hour)
      raise error
    end
  end

  class Discarded < Failing
    discard_on Busy
  end

  class Refunded < Failing
    vtq_options max_attempts: 3, backoff: { base: 0.01 }
    after_discard { Note.create!(text: "refunded") }
  end

  class Excused < Failing
    retry_on(Busy, wait: 0, attempts: 2) { Note.create!(text: "gave up") }
  end

  class Demoted < Failing
    retry_on Busy, wait: 0, attempts: 3, priority: 50
  end

  class UniqueDemoted < Demoted
    vtq_options unique_key: "key", unique_for: 1.hour
  end

  class Broken < self
    def perform(how)
      case how
      when "bytes" then raise "bad bytes \xff\0".b
      when "exit" then exit
      when "thread" then Thread.exit
      when "crash" then Process.kill("KILL", Process.pid)
      when "leak" then Thread.main[:leak] = "x" * 300_000_000
      end
    end
  end

  class Gated < self
    def perform(*)
      sleep 0.05 until File.exist?(queue_name)
    end
  end

  class Yielding < self
    def perform(*)
      sleep 0.05 until queue_adapter.stopping? || File.exist?(queue_name)
    end
  end

  class Hanging < Gated
    vtq_options timeout: 2.seconds
  end

  # Keeps its connection until that many jobs have one.
  class Holding < self
    def perform(count)
      Note.with_connection do
        Note.create!(text: "holding")
        sleep 0.05 until Note.uncached { Note.where(text: "holding").count } >= count
        Note.create!(text: "together")
      end
    end
  end

  class Exclusive < self
    vtq_options exclusive_key: "key"

    def perform(*)
      sleep 0.1
      Note.create!(text: "end")
    end
  end

  # Does what a continuation of Rails 8.1 does, so that Rails 7.2 can run it.
  class Resumable < self
    def serialize
      super.merge("cursor" => @cursor)
    end

    def deserialize(data)
      super
      @cursor = data["cursor"]
    end

    def perform(*)
      return Note.create!(text: "resumed at #{@cursor}") if @cursor

      sleep 0.05 until queue_adapter.stopping?
      @cursor = 7
      retry_job
    end
  end
end
