# frozen_string_literal: true

# Each job runs until its timeout has been reported.
class LateJob < NoteJob
  class Subscriber
    def report(error, context:, **)
      return unless error.is_a?(Vtq::TimeoutError)

      Note.create!(text: "reported #{context[:job_class]} #{error.backtrace.grep(/late_job\.rb/).any?}")
    end
  end

  Rails.error.subscribe(Subscriber.new)
  vtq_options timeout: 1.second, max_attempts: 1

  def perform(*)
    sleep 0.05 until Note.uncached { Note.exists?(["text LIKE ?", "reported #{self.class} %"]) }
  end

  class Failing < self
    def perform(*)
      super
      raise Busy
    end
  end

  class Quitting < self
    def perform(*)
      sleep 0.05 until queue_adapter.stopping?
    end
  end

  # Rails 7.2 has no continuations, so there the job does the same by hand.
  class Walking < self
    if defined?(ActiveJob::Continuable)
      include ActiveJob::Continuable
      self.resume_options = { wait: 0 }

      def perform(count)
        step :walk, start: 1 do |step|
          step.advance! while step.cursor <= count && visit(step.cursor)
        end
      end
    else
      def perform(count)
        retry_job if executions <= count && visit(executions)
      end
    end

    private

    def visit(number)
      sleep 0.05 until queue_adapter.stopping?
      Note.create!(text: "item #{number}")
    end
  end
end
