# frozen_string_literal: true

module Vtq
  # A leased message, as the engine has sent it.
  class Delivery
    # @return [String] JSON text
    attr_reader :payload

    def initialize(frame, payload, channel)
      @frame = frame
      @payload = payload
      @channel = channel
    end

    def kind
      @frame["kind"]
    end

    def attempts_left?
      @frame["attempt"] < @frame["max_attempts"]
    end

    def redrives
      headers.fetch("vtq_redrives", 0)
    end

    def scheduled?
      headers.key?("vtq_schedule")
    end

    # A move starts the count of deliveries again.
    def first?
      @frame["read_ct"] == 1 && !headers.key?("vtq_moved_from") && !headers.key?("vtq_redrives")
    end

    # Fills in what Active Job would, so that a schedule or a SQL statement needs only a kind and the arguments.
    # @return [Hash, nil] the serialized job, or nil if the payload is none
    def job_data
      data = Payload.decode(JSON.parse(payload))
      return unless data.is_a?(Hash) && data["arguments"].is_a?(Array)

      queue, id = @frame.values_at("queue", "msg_id")
      defaults = { "job_id" => "#{queue}/#{id}", "queue_name" => queue, "exception_executions" => {} }
      defaults.merge(@frame.slice("enqueued_at"), data, "job_class" => kind, "provider_job_id" => Integer(id))
    end

    # Sends a request for steps.
    # @return [Hash] the steps of the reply
    def request(type, **keys)
      reply = @channel.ask(type:, id: @frame["id"], **keys)
      reply.fetch("steps") { raise Error, "cannot #{type} the state of a retry: #{reply.dig('error', 'message')}" }
    end

    # Completes the message in the connection's transaction.
    def acknowledge(connection)
      lease = @frame.values_at("queue", "msg_id", "read_ct", "holder")
      return if Database.query(connection, "SELECT vtq.ack_one($1, $2, $3, $4)", *lease).dig(0, 0)

      raise Error, "this attempt no longer has its lease"
    end

    private

    def headers
      @headers ||= JSON.parse(@frame["headers"] || "{}")
    end
  end
end
