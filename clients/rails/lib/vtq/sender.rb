# frozen_string_literal: true

module Vtq
  # Sends jobs on the application's connection.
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

    # A job to send, with the slots of its limit that it has not tried.
    Pending = Struct.new(:job, :description, :limit, :slots)

    def initialize(connection)
      @connection = connection
      @levels = Hash.new { |levels, queue| levels[queue] = Queues.levels(connection, queue) }
    end

    # @param jobs [Array<ActiveJob::Base>]
    def enqueue(jobs)
      pending = jobs.map { |job| prepare(job) }
      pending = offer(pending) until pending.empty?
    rescue ActiveRecord::StatementInvalid => e
      raise unless e.cause.is_a?(PG::InvalidSchemaName)

      raise Error, Database::NO_SCHEMA
    rescue JSON::JSONError, EncodingError => e
      raise Error, "the arguments of #{jobs.map(&:class).uniq.join(' or ')} cannot be written as JSON: #{e.message}"
    end

    # @param job [ActiveJob::Base]
    # @return [Hash{Symbol => Object}] keys of vtq.enqueue, without those of the job's limit
    def describe(job)
      data = job.serialize
      queue = Queues.stored_name(job.queue_name.to_s)
      JobOptions.of(job).merge(
        queue:,
        kind: data["job_class"] || raise(Error, "#{job.class} cannot be enqueued: a job class must have a name"),
        payload: data.transform_values { |value| Payload.encode(value) },
        priority: job.priority && level(job.priority.to_i, queue),
        visible_at: job.scheduled_at&.utc&.iso8601(6)
      ).compact
    end

    private

    def prepare(job)
      description = describe(job)
      Declarations.log(job)
      limit = Limit.of(job)
      Pending.new(job, description, limit, limit&.slots.to_a)
    end

    # @return [Array<Pending>] the skipped jobs whose limit has another slot
    def offer(pending)
      rows = insert(pending.map { |one| JobOptions.with_limit(one.description, one.limit&.keys(one.slots.shift)) })
      pending.zip(rows) { |one, (id, outcome)| record(one.job, id, outcome) }
      pending.reject { |one| one.job.successfully_enqueued? || one.slots.empty? }
    end

    def insert(descriptions)
      # Sorted, so that two senders lock new queues in the same order.
      queues = descriptions.pluck(:queue).uniq.sort
      messages = JSON.generate(descriptions)
      rows = Database.query(@connection, ENQUEUE, messages, JSON.generate(queues))
      return rows if rows.any?

      queues.each { |queue| Queues.create(@connection, queue) }
      Database.query(@connection, "SELECT msg_id, outcome FROM vtq.enqueue($1::jsonb) ORDER BY place", messages)
    end

    def level(priority, queue)
      @levels[queue] = Queues.add_levels(@connection, queue) if @levels[queue] == [0] && !priority.zero?
      Queues.round(priority, queue, @levels[queue]).tap { |level| Queues.log_rounding(priority, queue, level) }
    end

    def record(job, id, outcome)
      job.provider_job_id = id
      job.successfully_enqueued = outcome != "skipped"
      job.enqueue_error = (DuplicateJob.new("job #{id} has the same unique key") if outcome == "skipped")
    end
  end
end
