# frozen_string_literal: true

# A running `vtq-rails` command.
class Worker
  def initialize(*flags)
    @log = Tempfile.new("worker")
    flags += %w[--grace 1s] unless flags.include?("--grace")
    pid = spawn("vtq-rails", "--log", "json", *flags, %i[out err] => [@log.path, "a"])
    @process = Process.detach(pid)
  end

  def log
    File.read(@log.path)
  end

  def ready?
    raise "the worker has exited (#{@process.value}):\n#{log}" unless @process.alive?

    log.include?('"event":"started"')
  end

  def signal(name)
    Process.kill(name, @process.pid)
  rescue Errno::ESRCH
    # It has already exited.
  end

  def exit_code
    signal("KILL") unless @process.join(120)
    @process.value.exitstatus
  end

  def stop
    signal("TERM")
    exit_code
  end
end
