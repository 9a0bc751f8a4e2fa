# frozen_string_literal: true

# A test with its own queue. Two workers serve all tests that need no workers of their own.
class Scenario < Minitest::Test
  attr_reader :queue

  def self.shared_workers
    @shared_workers ||= Array.new(2) { Worker.new("--queues", "shared_*") }
  end

  Minitest.after_run { @shared_workers&.each(&:stop) }

  def setup
    @workers = []
    @queue = "#{queue_prefix}_#{SecureRandom.hex(4)}"
    NoteJob.queue_as(queue)
    Note.delete_all
  end

  def teardown
    @workers.each(&:stop)
    @workers.each { |worker| puts worker.log } unless passed?
  end

  private

  def queue_prefix
    "own"
  end

  # A test that fails prints the log of each such worker.
  def spawn_worker(*flags)
    Worker.new(*flags).tap { |worker| @workers << worker }
  end

  def start_workers(*flags, count: 2, queues: queue)
    started = Array.new(count) { spawn_worker("--queues", queues, *flags) }
    wait_until { started.all?(&:ready?) }
    started
  end

  def run_once(queues = queue)
    spawn_worker("--queues", queues, "--once").tap { |worker| assert_equal 0, worker.exit_code }
  end

  def create_queue(**options)
    column("SELECT vtq.create_queue('#{queue}', '#{JSON.generate(options)}')")
  end

  # Leases every job that may run now.
  def lease_all
    column("SELECT msg_id FROM vtq.read('#{queue}', '1 hour', 100) ORDER BY msg_id")
  end

  def wait_until
    1200.times do
      return if yield

      sleep 0.1
    end
    flunk "gave up waiting, with the notes #{notes.last(10)} and the errors #{history('error_message').last(3)}"
  end

  def column(sql)
    ActiveRecord::Base.with_connection { |connection| connection.select_values(sql) }
  end

  def queued(name = queue)
    column(%(SELECT msg_id FROM vtq."#{name}" ORDER BY msg_id))
  end

  def drain
    wait_until { queued.empty? }
  end

  def notes
    Note.order(:id).pluck(:text)
  end

  def history(field)
    column("SELECT #{field} FROM vtq.#{queue}_attempts ORDER BY msg_id, read_ct")
  end

  def dead
    column("SELECT error_class FROM vtq.dlq_list('#{queue}') ORDER BY msg_id")
  end

  def completed
    column("SELECT msg_id FROM vtq.#{queue}_archive ORDER BY msg_id")
  end

  def open_gate
    FileUtils.touch(queue)
  end

  def vtq(*arguments)
    output, status = Open3.capture2e("vtq", *arguments)
    assert_predicate status, :success?, output
    output
  end
end
