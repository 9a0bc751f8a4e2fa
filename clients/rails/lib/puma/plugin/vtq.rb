# frozen_string_literal: true

require "puma/plugin"
require_relative "../../vtq/puma_worker"

Puma::Plugin.create do
  # @param launcher [Puma::Launcher]
  # @return [void]
  def start(launcher)
    worker = Vtq::PumaWorker.new(launcher)
    events = launcher.events
    # Puma 7 has renamed its events.
    is_renamed = events.respond_to?(:after_booted)
    events.public_send(is_renamed ? :after_booted : :on_booted) { worker.start }
    events.public_send(is_renamed ? :before_restart : :on_restart) { worker.drain }
    events.public_send(is_renamed ? :after_stopped : :on_stopped) { worker.stop }
  end
end
