# frozen_string_literal: true

require "rails/generators"
require_relative "survey"

module Vtq
  # The command `bin/rails generate vtq:install`.
  class InstallGenerator < Rails::Generators::Base
    ASSIGNMENT = /^[^#\n]*(?:active_job|ActiveJob::Base)\.queue_adapter\s*=\s*/
    # Rails' own adapters stay, because an environment that has one runs no worker.
    OTHER_ADAPTER = /#{ASSIGNMENT}\K(?!.(?:test|inline|async|vtq)\b)(?::\w+|"\w+"|'\w+')/
    PRODUCTION_FILES = "config/{application,environments/production,initializers/**/*}.rb"
    PUMA_FILES = "config/{puma,puma/*}.rb"
    PUMA_PLUGIN = /^[^#\n]*\bplugin[ (]+\K(?::solid_queue\b|"solid_queue"|'solid_queue')/
    # The lines of bin/jobs that Solid Queue generates, and those without an effect.
    USUAL_LINE = %r{\A\s*(#.*|require\w* .(\S*/environment|solid_queue/cli).|SolidQueue::Cli\.start\(ARGV\))?\s*\z}

    desc "Makes vtq the adapter of Active Job, and lists the declarations that vtq does not honour."
    source_root File.expand_path("templates", __dir__)

    # @return [void]
    def refuse_to_revoke
      return if behavior == :invoke

      raise Thor::Error, "vtq:install cannot be undone: restore config and bin/jobs from version control"
    end

    # @return [void]
    def set_adapter
      is_set = files_with(/#{OTHER_ADAPTER}|#{ASSIGNMENT}.vtq\b/, PRODUCTION_FILES).any?
      files_with(OTHER_ADAPTER, "config/**/*.rb").each { |path| gsub_file path, OTHER_ADAPTER, ":vtq" }
      application "config.active_job.queue_adapter = :vtq unless Rails.env.test?" unless is_set
    end

    # @return [void]
    def create_command
      overwrite = files_with(/SolidQueue::Cli/, "bin/jobs").any? ? { force: true } : {}
      list_lost_lines if overwrite.any?
      template "jobs", "bin/jobs", overwrite
      chmod "bin/jobs", 0o755 & ~File.umask, verbose: false
    end

    # @return [void]
    def convert_puma_plugin
      files_with(PUMA_PLUGIN, PUMA_FILES).each do |path|
        gsub_file path, PUMA_PLUGIN, ":vtq"
        # Only Solid Queue's plugin defines this method.
        gsub_file path, /^[ \t]*\Ksolid_queue_mode\b/, "# solid_queue_mode", verbose: false
        say "Puma now runs bin/jobs. To drain Solid Queue, run bin/rails solid_queue:start.", :yellow
      end
    end

    # @return [void]
    def create_configuration
      { "vtq.rb" => "config/initializers/vtq.rb", "recurring.yml" => Recurring::USUAL_PATH }.each do |source, path|
        template source, path unless root.join(path).exist?
      end
    end

    # @return [void]
    def list_declarations
      findings = Survey.new(root).findings
      say "\nReview these declarations, which vtq does not honour:\n\n", :yellow if findings.any?
      findings.each { |finding| say "  * #{finding}" }
      say "\nRun bin/rails db:migrate, and start a worker with bin/jobs."
      say "A job with an unhandled error now runs ten times: see config/initializers/vtq.rb."
      say "Jobs that another adapter has queued stay there, so keep one of its workers until they have run."
    end

    private

    def list_lost_lines
      lines = root.join("bin/jobs").read.scrub.lines(chomp: true).grep_v(USUAL_LINE)
      say "bin/jobs loses these lines. Move what you need to an initializer, or to at_exit:", :yellow if lines.any?
      lines.each { |line| say "    #{line}" }
    end

    def root
      Pathname(destination_root)
    end

    def files_with(pattern, glob)
      Dir.glob(glob, base: root).select { |path| root.join(path).binread.match?(pattern) }
    end
  end
end
