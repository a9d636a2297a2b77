require "socket"

server = TCPServer.new("0.0.0.0", Integer(ARGV[0]))
loop do
  Thread.new(server.accept) do |client|
    nil until ["\r\n", nil].include?(client.gets)
    client.write("HTTP/1.1 200 OK\r\nConnection: close\r\n\r\nfirst ruby #{RUBY_VERSION}")
  rescue SystemCallError
    nil
  ensure
    client.close
  end
end
