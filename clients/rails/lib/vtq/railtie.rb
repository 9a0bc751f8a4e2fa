# frozen_string_literal: true

module Vtq
  # Connects the gem to Active Job and Active Record.
  class Railtie < Rails::Railtie
    ActiveSupport.on_load(:active_job) do
      include JobOptions
      include Retry::Hook
    end

    ActiveSupport.on_load(:active_record) do
      ActiveRecord::Tasks::DatabaseTasks.singleton_class.prepend(Schema::Tasks)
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
