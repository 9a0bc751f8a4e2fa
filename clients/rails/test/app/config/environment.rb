# frozen_string_literal: true

require "vtq/rails"

class Shop < Rails::Application
  config.load_defaults Rails.version.to_f
  config.root = File.expand_path("..", __dir__)
  config.eager_load = false
  config.enable_reloading = false
  config.secret_key_base = "test"
  config.logger = Logger.new(nil)
  config.active_job.queue_adapter = :vtq
  config.vtq.recurring = "config/recurring.yml"
end

Rails.application.initialize!
