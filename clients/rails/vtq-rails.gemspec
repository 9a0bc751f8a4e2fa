# frozen_string_literal: true

Gem::Specification.new do |spec|
  spec.name = "vtq-rails"
  spec.version = "0.8.0"
  spec.summary = "An Active Job adapter for vtq, a job queue inside PostgreSQL"
  spec.authors = ["The vtq authors"]
  spec.licenses = ["MIT", "Apache-2.0"]
  spec.required_ruby_version = ">= 3.1"
  spec.metadata["rubygems_mfa_required"] = "true"

  spec.files = Dir.glob(["lib/**/*.{rb,tt}", "README.md", "LICENSE-*"], base: __dir__)
  spec.bindir = "exe"
  spec.executables = ["vtq-rails"]

  spec.add_dependency "activejob", ">= 7.2.2", "< 9"
  spec.add_dependency "activerecord", ">= 7.2.2", "< 9"
  spec.add_dependency "pg", "~> 1.1"
  spec.add_dependency "railties", ">= 7.2.2", "< 9"
end
