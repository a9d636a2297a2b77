-- Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
core.register_action("reject_unless_listening", { "tcp-req" }, function(_, address, port)
  local link = core.tcp()
  -- The kernel answers at once. HAProxy repeats a refused attempt until this time (s) is over.
  link:settimeout(0.02)
  local is_listening = link:connect(address, tonumber(port))
  link:close()
  return is_listening and act.CONTINUE or act.DENY
end, 2)
