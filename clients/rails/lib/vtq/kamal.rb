# frozen_string_literal: true

module Vtq
  # Warns if Kamal would kill a worker in the middle of its shutdown.
  module Kamal
    # Kamal's default `stop_timeout` in seconds, and how to fit into it.
    WEB_ROLE = [10, %(in bin/jobs, add ARGV.unshift("--drain-timeout=4s", "--grace=1s") if ENV["VTQ_PUMA_PID"])].freeze
    OTHER_ROLE = [30, "pass --drain-timeout=20s --grace=5s"].freeze

    # A container cannot see its `stop_timeout`, so this trusts a worker that sets both of its times.
    # @param arguments [Array<String>] flags of `vtq start`
    # @return [String, nil]
    def self.warning(arguments)
      flags = arguments.map { |word| word.partition("=").first }
      return if ENV["KAMAL_VERSION"].blank? || flags.include?("--once") || (%w[--drain-timeout --grace] - flags).empty?

      seconds, remedy = PumaWorker.started_by_puma? ? WEB_ROLE : OTHER_ROLE
      "by default, Kamal kills this container #{seconds} s after SIGTERM, and unfinished jobs then lose an attempt. " \
        "Set both times to fit your stop_timeout: #{remedy}"
    end
  end
end
