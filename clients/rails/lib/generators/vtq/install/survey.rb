# frozen_string_literal: true

module Vtq
  # Searches a whole application for what vtq does not honour.
  class Survey
    WORKER = "bin/jobs reads all queues. To choose queues and threads, add --queues 'QUEUE, QUEUE: THREADS; ...'"
    SCHEDULES = "Move the schedules to config/recurring.yml."
    RETRIES = "Set vtq_options max_attempts in config/initializers/vtq.rb."
    QUERY = "This finds no job of vtq. To avoid duplicates, use vtq_options unique_key."
    DISCARD = "In a transaction, this waits for others with the same key, and can deadlock. To avoid that, set " \
              "self.enqueue_after_transaction_commit = #{ActiveJob::VERSION::MAJOR < 8 ? ':always' : 'true'}.".freeze
    FILES = {
      "config/{queue,solid_queue,sidekiq}.yml" => WORKER,
      "config/{schedule,sidekiq_schedule,sidekiq_scheduler,sidekiq_cron}.yml" => SCHEDULES
    }.freeze
    SOURCES = ["{app,config,lib}/**/*.{rb,rake}", "config/{sidekiq,deploy}*.yml", "Procfile*"].freeze
    LINES = {
      /\bplugin\W+solid_queue\b|good_job\.execution_mode/ => "To run jobs with Puma, add plugin :vtq to its file.",
      /solid_queue:start|good_job start|exec (sidekiq|good_job)/ => "This runs no job of vtq. Start bin/jobs.",
      /include (::)?Sidekiq::(Job|Worker|IterableJob)\b/ => "This class stays on Sidekiq. Inherit from ApplicationJob.",
      /good_job\.cron\b|Sidekiq::Cron|Sidekiq\.schedule|\.periodic\b/ => SCHEDULES,
      /SolidQueue\.schedule_recurring_task/ => "Call the SQL function vtq.schedule_add.",
      /solid_queue\.time_zone/ => "Schedules use config.time_zone. For another zone, add it to each schedule.",
      /good_job\.(queues|max_threads)/ => WORKER,
      /good_job\s*=/ => "vtq reads none of these settings. #{SCHEDULES}",
      /retry_on_unhandled_error/ => RETRIES,
      /sidekiq_throttle|Sidekiq::Limiter/ => "Use limits_concurrency, or the queue's option rate.",
      /\.(server|client)_middleware/ => "Use around_perform or around_enqueue in ApplicationJob.",
      /on_thread_error|\.(error|death)_handlers/ => "Use Rails.error.subscribe.",
      /SolidQueue\.on_\w*(start|stop|exit)/ => "vtq does not call this hook. Use an initializer, or at_exit.",
      /(GoodJob|Sidekiq|SolidQueue)::(Batch|Bulk)/ => "This includes no job of vtq. Use ActiveJob.perform_all_later.",
      /(SolidQueue|GoodJob)::(Job|Queue|Process|RecurringTask|Semaphore|\w*Execution)\b/ => QUERY,
      /Sidekiq::(Queue|Stats|Workers|\w+Set)\b|\b(solid_queue_(jobs|\w+_executions)|good_jobs)\b/ => QUERY,
      /on_conflict: :discard/ => DISCARD,
      /mount\W+(MissionControl::Jobs|GoodJob|Sidekiq)::/ => "This shows no job of vtq. Run bin/jobs serve.",
      /\.queue_adapter\s*=(?!=|\s*\W(vtq|test)\b)/ => "This can select another adapter. For vtq, assign :vtq."
    }.freeze
    # In Ruby, these are ordinary keyword arguments.
    YAML_LINES = LINES.merge(/\A:?schedule:/ => SCHEDULES, /\A:?max_retries:/ => RETRIES).freeze

    # @param root [Pathname]
    def initialize(root)
      @root = root
    end

    # @return [Array<String>]
    def findings
      of_classes = classes
      of_entries = entries.reject { |finding| finding.end_with?(*of_classes) }
      [*of_classes, *of_entries, *files, *lines]
    end

    private

    def classes
      failure = load_classes
      [*failure, *Declarations.warnings(ActiveJob::Base.descendants)]
    end

    def load_classes
      Rails.application.eager_load!
      nil
    rescue StandardError, ScriptError => e
      "Some job classes were not checked, because loading the application raised #{e.class}: #{e.message}"
    end

    def entries
      file = @root.join(Recurring::USUAL_PATH)
      return [] unless file.exist?

      environments = @root.glob("config/environments/*.rb").map { |path| path.basename(".rb").to_s }
      documents = environments.map { |name| Recurring::Document.new(file, name) }
      documents.flat_map(&:entries).flat_map { |entry| check(entry) }.uniq
    rescue StandardError => e
      ["#{Recurring::USUAL_PATH} was not checked: #{e.message}"]
    end

    def check(entry)
      entry.warnings.map { |text| "#{entry.key} in #{Recurring::USUAL_PATH}: #{text}" }
    rescue StandardError => e
      "#{entry.key} in #{Recurring::USUAL_PATH} makes db:migrate fail: #{e.message}"
    end

    def files
      FILES.flat_map { |glob, advice| Dir.glob(glob, base: @root).map { |path| "#{path} is not read. #{advice}" } }
    end

    def lines
      Dir.glob(SOURCES, base: @root).select { |path| @root.join(path).file? }.flat_map { |path| lines_of(path) }
    end

    def lines_of(path)
      patterns = path.end_with?(".yml") ? YAML_LINES : LINES
      @root.join(path).read.scrub.lines.map(&:strip).each_with_index.filter_map do |line, index|
        _, advice = patterns.find { |pattern, _| pattern.match?(line) } unless line.start_with?("#")
        "#{path}:#{index + 1}: #{line.truncate(80)}\n    #{advice}" if advice
      end
    end
  end
end
