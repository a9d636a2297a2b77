-- Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
-- Request headers whose names have more than letters, digits and dashes, such as api_key.
local RESERVED = {
  ["x-forwarded-for"] = true,
  ["x-forwarded-host"] = true,
  ["x-forwarded-proto"] = true,
  ["x-real-ip"] = true,
  ["x-request-id"] = true,
  ["forwarded"] = true,
  ["x-forwarded-port"] = true,
  ["x-forwarded-prefix"] = true,
  ["x-forwarded-scheme"] = true,
  ["x-forwarded-server"] = true,
  ["x-forwarded-ssl"] = true,
  ["x-forwarded-uri"] = true,
  ["x-original-url"] = true,
  ["x-rewrite-url"] = true,
  ["proxy"] = true,
  ["content-length"] = true,
  ["transfer-encoding"] = true,
  ["script-name"] = true,
  ["path-info"] = true,
}

local function dashed(name)
  return (name:gsub("%W", "-"))
end

-- The edge removes X_Forwarded_For, but to some frameworks X.Forwarded.For is the same header too.
-- A name that is no token could be read in several ways.
core.register_action("clean_header_names", { "http-req" }, function(txn)
  for name in pairs(txn.http:req_get_headers()) do
    if name ~= dashed(name) and RESERVED[dashed(name)] or name:find("[^%w!#$%%&'*+.^_`|~-]") then
      txn.http:req_del_header(name)
    end
  end
end)

-- Apache makes no variable of api_key, but of api-key it makes the one that PHP expects: HTTP_API_KEY.
core.register_action("dash_header_names", { "http-req" }, function(txn)
  local headers = txn.http:req_get_headers()
  for name, values in pairs(headers) do
    if not headers[dashed(name)] then
      for index = 0, #values do
        txn.http:req_add_header(dashed(name), values[index])
      end
    end
  end
end)
