# frozen_string_literal: true

require "etc"
require "fileutils"
require "pg"
require "socket"
require "timeout"
require "tmpdir"

# A temporary PostgreSQL server. Start it before loading minitest/autorun, so that it stops after the tests.
class Server
  def self.free_port
    TCPServer.open("127.0.0.1", 0) { |socket| socket.addr[1] }
  end

  def initialize
    @directory = Dir.mktmpdir("vtq-rails")
    @user = Process.euid.zero? ? Etc.getpwnam("nobody") : Etc.getpwuid
    @port = Server.free_port
    File.chown(@user.uid, @user.gid, @directory)
    at_exit { remove }
    run("initdb", "--no-sync", "--auth=trust", "--username=postgres", "--encoding=UTF8", "data")
    start
    ENV.update("PGHOST" => "127.0.0.1", "PGPORT" => @port.to_s, "PGUSER" => "postgres")
  end

  def start
    fsync = ENV["WITH_FSYNC"] ? "on" : "off"
    run("pg_ctl", "start", "-D", "data", "-l", "server.log", "-o", "-p #{@port} -k #{@directory} -c fsync=#{fsync}")
  end

  def stop
    run("pg_ctl", "stop", "-D", "data", "-m", "immediate")
  end

  # Sends all later connections through PgBouncer.
  def start_pooler
    port = Server.free_port
    File.write("#{@directory}/pgbouncer.ini", <<~INI)
      [databases]
      * = host=127.0.0.1 port=#{@port} user=postgres
      [pgbouncer]
      listen_addr = 127.0.0.1
      listen_port = #{port}
      unix_socket_dir =
      auth_type = any
      pool_mode = transaction
      max_prepared_statements = 0
      server_round_robin = 1
      server_login_retry = 1
    INI
    @pooler = launch("pgbouncer", "--quiet", "pgbouncer.ini")
    ENV["PGPORT"] = port.to_s
    Timeout.timeout(60) { sleep 0.1 until PG::Connection.ping(host: "127.0.0.1", port:) == PG::PQPING_OK }
  end

  private

  def launch(*command)
    path = [*Dir["/usr/lib/postgresql/*/bin"].max, ENV.fetch("PATH"), "/usr/sbin"].join(":")
    spawn({ "PATH" => path }, *command, uid: @user.uid, gid: @user.gid, chdir: @directory, out: File::NULL)
  end

  def run(*command)
    raise "#{command.join(' ')} has failed" unless Process.wait2(launch(*command)).last.success?
  end

  def remove
    Process.kill("KILL", @pooler) if @pooler
    stop
  ensure
    FileUtils.rm_rf(@directory)
  end
end
