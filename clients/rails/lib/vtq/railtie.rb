# frozen_string_literal: true

module Vtq
  # Connects the gem to Active Job and Active Record.
  class Railtie < Rails::Railtie
    config.vtq = ActiveSupport::OrderedOptions.new

    ActiveSupport.on_load(:active_job) do
      include Vtq::ConcurrencyControls unless defined?(::SolidQueue::Engine)
      include JobOptions
      include Retry::Hook
      include Discard
    end

    ActiveSupport.on_load(:active_record) do
      ActiveRecord::Tasks::DatabaseTasks.singleton_class.prepend(Schema::Tasks)
      Threads.enlarge_pools
    end

    rake_tasks do
      Recurring::TASKS.each do |name|
        Rake::Task[name].enhance { Schema.apply_declarations } if Rake::Task.task_defined?(name)
      end
    end

    # An application's initializer can still register its own adapter.
    initializer "vtq.job_iteration", before: :load_config_initializers do
      if defined?(::JobIteration::InterruptionAdapters)
        ::JobIteration::InterruptionAdapters.register(:vtq, -> { Attempt.current&.stopping? })
      end
    end

    # Rails checks the test database before it loads ActiveRecord::Base.
    initializer "vtq.test_database" do
      ActiveRecord::Migration.singleton_class.prepend(Schema::TestDatabase)
    end

    ActiveSupport.on_load(:active_record_postgresqladapter) { prepend Schema::Hidden }

    ActiveSupport::Notifications.subscribe("retry_stopped.active_job") do |event|
      Attempt.of(event.payload[:job])&.give_up
    end
  end
end
