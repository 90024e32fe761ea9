-- The script of wrk for `scale restate`. Its arguments are a path with %d for the key, the first key,
-- and the number of keys.
local number, bodies = 0, {}

function init(args)
  path, first, keys = args[1], tonumber(args[2]), tonumber(args[3])
  -- JSON strings of 100 bytes. They are prepared, because wrk shares the cores with the server.
  for index = 0, 9999 do
    local text = ""
    for _ = 1, 98 do text = text .. string.char(math.random(97, 122)) end
    bodies[index] = '"' .. text .. '"'
  end
  wrk.headers["content-type"] = "application/json"
end

function request()
  number = number + 1
  return wrk.format("POST", path:format(first + number % keys), nil, bodies[number % 10000])
end

-- Prints the successes, the failures, the duration and the 99th percentile, in microseconds.
function done(summary, latency)
  local errors = summary.errors
  local failed = errors.connect + errors.read + errors.write + errors.timeout + errors.status
  local ok = summary.requests - errors.status
  print(("[%d, %d, %d, %d]"):format(ok, failed, summary.duration, latency:percentile(99)))
end
