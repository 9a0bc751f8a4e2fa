# frozen_string_literal: true

require "net/http"
require "open3"
require "tempfile"
require_relative "support/server"

SERVER = Server.new
SERVER.start_pooler if ENV.key?("THROUGH_PGBOUNCER")
ENV["DATABASE_URL"] = "postgres:///postgres"
# Active Record itself needs these behind a transaction pooler.
ENV["DATABASE_URL"] += "?prepared_statements=false&advisory_locks=false" if ENV.key?("THROUGH_PGBOUNCER")

require File.expand_path("config/environment")
puts "Rails #{Rails.version}, Ruby #{RUBY_VERSION}"
ActiveRecord::Base.with_connection do |connection|
  connection.execute("CREATE TABLE notes (id serial PRIMARY KEY, text text, pid integer)")
end
ActiveRecord::Tasks::DatabaseTasks.migrate

require "minitest/autorun"
require_relative "support/worker"
require_relative "support/scenario"
Dir["#{__dir__}/scenarios/*.rb"].each { |file| require file }
