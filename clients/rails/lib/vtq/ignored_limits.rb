# frozen_string_literal: true

module Vtq
  # Fails a migration if a job class relies on a limit of GoodJob or a lock of Sidekiq, which vtq would ignore.
  module IgnoredLimits
    class << self
      # @return [void]
      def reject
        return unless defined?(::Sidekiq) || defined?(::GoodJob)

        load_jobs
        classes = ActiveJob::Base.descendants.select { |job| job.name && job.queue_adapter_name == "vtq" }
        problems = classes.flat_map { |job| Declarations.new(job).ignored_limits }.uniq.sort
        raise Error, "these jobs would run without their limits:\n#{problems.join("\n")}" if problems.any?
      end

      private

      def load_jobs
        loader = Rails.autoloaders.main
        loader.dirs.grep(%r{/(jobs|workers)\z}).each { |directory| loader.eager_load_dir(directory) }
      rescue StandardError, ScriptError => e
        warn("vtq: cannot check the limits of all jobs, because loading them raised #{e.class}: #{e.message}")
      end
    end
  end
end
