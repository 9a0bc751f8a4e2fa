# frozen_string_literal: true

module Vtq
  # What retries have changed in a serialized job, such as its counters and a continuation's cursor.
  #
  # A payload cannot change, so this is a step. A step is written once, so each retry adds one and discards the last.
  class SavedState
    PREFIX = "Active Job retry "

    # @param delivery [Delivery]
    # @param original [Hash] the job as it was enqueued
    def initialize(delivery, original)
      @delivery = delivery
      @original = original
      @steps = delivery.first? ? {} : delivery.request("load").select { |name, _| name.start_with?(PREFIX) }
      @number = @steps.keys.map { |name| name.delete_prefix(PREFIX).to_i }.max || 0
    end

    # @return [Hash] the job to run. A retried dead letter has all its attempts again.
    def restore
      saved = latest || { "changes" => {}, "removed" => [], "redrives" => 0 }
      data = @original.deep_dup.merge(saved["changes"]).except(*saved["removed"])
      return data if saved["redrives"] == @delivery.redrives

      data.except("resumptions").merge("executions" => 0, "exception_executions" => {})
    end

    # @param data [Hash] the job for the next delivery
    def save(data)
      changes = data.reject { |key, value| @original[key].eql?(value) }
      state = { changes:, removed: @original.keys - data.keys, redrives: @delivery.redrives, checksum: }
      @delivery.request("save", name: "#{PREFIX}#{@number + 1}", value: JSON.generate(Payload.encode(state)))
      @steps.each_key { |name| @delivery.request("discard", name:) }
    end

    private

    # A cursor does not apply to a payload that has been patched or replaced.
    def latest
      return if @steps.empty?

      saved = Payload.decode(JSON.parse(@steps.dig("#{PREFIX}#{@number}", "value")))
      saved if saved["checksum"] == checksum
    end

    def checksum
      Digest::SHA256.hexdigest(@delivery.payload)
    end
  end
end
