# frozen_string_literal: true

module Vtq
  # Sends jobs in one statement on the application's connection.
  class Sender
    # An error would abort the caller's transaction, so this sends nothing if a queue is missing.
    ENQUEUE = <<~SQL
      SELECT e.msg_id, e.outcome
      FROM vtq.enqueue((
        SELECT CASE WHEN every(to_regclass(format('vtq.%I', q.name)) IS NOT NULL) THEN $1::jsonb ELSE '[]' END
        FROM jsonb_array_elements_text($2::jsonb) AS q (name)
      )) AS e
      ORDER BY e.place
    SQL

    def initialize(connection)
      @connection = connection
      @levels = Hash.new { |levels, queue| levels[queue] = Queues.levels(connection, queue) }
    end

    # @param jobs [Array<ActiveJob::Base>]
    def enqueue(jobs)
      rows = insert(jobs.map { |job| describe(job) })
      jobs.zip(rows) { |job, (id, outcome)| record(job, id, outcome) }
    rescue ActiveRecord::StatementInvalid => e
      raise unless e.cause.is_a?(PG::InvalidSchemaName)

      raise Error, "the primary database has no schema vtq: run bin/rails db:migrate"
    rescue JSON::JSONError, EncodingError => e
      raise Error, "the arguments of #{jobs.map(&:class).uniq.join(' or ')} cannot be written as JSON: #{e.message}"
    end

    private

    def insert(descriptions)
      # Sorted, so that two senders lock new queues in the same order.
      queues = descriptions.pluck(:queue).uniq.sort
      messages = JSON.generate(descriptions)
      rows = Database.query(@connection, ENQUEUE, messages, JSON.generate(queues))
      return rows if rows.any?

      queues.each { |queue| Queues.create(@connection, queue) }
      Database.query(@connection, "SELECT msg_id, outcome FROM vtq.enqueue($1::jsonb) ORDER BY place", messages)
    end

    def describe(job)
      data = job.serialize
      queue = Queues.stored_name(job.queue_name.to_s)
      JobOptions.of(job).merge(
        queue:,
        kind: data["job_class"] || raise(Error, "#{job.class} cannot be enqueued: a job class must have a name"),
        payload: data.transform_values { |value| Payload.encode(value) },
        priority: job.priority && Queues.round(job.priority.to_i, queue, @levels[queue]),
        visible_at: job.scheduled_at&.utc&.iso8601(6)
      ).compact
    end

    def record(job, id, outcome)
      job.provider_job_id = id
      job.successfully_enqueued = outcome != "skipped"
      job.enqueue_error = (DuplicateJob.new("job #{id} has the same unique key") if outcome == "skipped")
    end
  end
end
