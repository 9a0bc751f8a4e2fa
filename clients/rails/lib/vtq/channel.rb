# frozen_string_literal: true

module Vtq
  # The socket to the engine. One thread reads it, and any thread can write.
  class Channel
    # @param socket [UNIXSocket]
    def initialize(socket)
      @socket = socket.binmode
      @write_lock = Mutex.new
      @last_request = Concurrent::AtomicFixnum.new
      @replies = Concurrent::Map.new
    end

    # Yields each frame other than a reply, with its payload, until the engine closes the socket.
    def each_frame
      @socket.each_line do |line|
        # A killed engine can leave half a frame.
        break unless line.chomp!

        head, payload = line.force_encoding(Encoding::UTF_8).split("\t", 2)
        frame = JSON.parse(head)
        frame["type"] == "reply" ? @replies.delete(frame["request"]).push(frame) : yield(frame, payload)
      end
    rescue Errno::ECONNRESET
      # The engine has exited without reading everything.
    end

    def write(**frame)
      line = "#{JSON.generate(frame)}\n"
      @write_lock.synchronize { @socket.write(line) }
    rescue Errno::EPIPE, Errno::ECONNRESET
      # The reader also finds the socket closed, and ends the process.
    end

    # @return [Hash] the reply
    def ask(**frame)
      request = @last_request.increment
      reply = @replies[request] = Thread::Queue.new
      write(request:, **frame)
      reply.pop
    end
  end
end
