-- Returns a function that calls a script, and the only globals that the script sees.
--
-- The limits on steps and time are checked between steps of Lua. So no function in C that a script can reach may run
-- for long, and no script may catch the error of a limit.
local command, check, sha1hex = ...
local find, gsub, rep, sort, format = string.find, string.gsub, string.rep, table.sort, string.format

local function count(text, pattern)
  return select(2, gsub(text, pattern, ''))
end

-- An upper bound for the backtracking of a pattern.
local function limit(text, pattern, is_plain, anchor, replacement)
  text, pattern = tostring(text), tostring(pattern)
  local cost = 1 + #pattern + (type(replacement) == 'string' and #replacement or 0)
  local repeats = 1
  if not is_plain then
    if #pattern > 256 then error('a pattern may have at most 256 bytes', 0) end
    repeats = count(pattern, '%%[b%d]') + (pattern:sub(1, 1) == anchor and 0 or 1)
    if not find(pattern, '%b', 1, true) then
      pattern = gsub(gsub(pattern, '%%.', 'x'), '%[[^%]]+%]', 'x')
    end
    repeats = repeats + count(pattern, '[*+-]')
    cost = cost * 2 ^ count(pattern, '%?')
  end
  for i = 1, repeats do cost = cost * (#text + i) / i end
  if cost > 1e9 then error('the pattern may take too long for a text of ' .. #text .. ' bytes', 0) end
  check()
end

local function position(number)
  number = tonumber(number)
  if not (number and number >= 0 and number <= 2 ^ 24) then error('position out of range', 0) end
  return math.floor(number)
end

local match, gmatch = string.match, string.gmatch
string.dump, string.gfind = nil, nil
function string.find(s, p, from, plain) limit(s, p, plain, '^') return find(s, p, from, plain) end
function string.match(s, p, from) limit(s, p, false, '^') return match(s, p, from) end
function string.gmatch(s, p) limit(s, p, false) return gmatch(s, p) end
function string.gsub(s, p, with, n) limit(s, p, false, '^', with) return gsub(s, p, with, n) end
function string.rep(s, n) return s == '' and '' or rep(s, n) end

local tables = {concat = table.concat, getn = table.getn, maxn = table.maxn}
function tables.insert(t, ...)
  if select('#', ...) == 2 then position(...) position(#t) end
  return table.insert(t, ...)
end
function tables.remove(t, ...) position(#t) return table.remove(t, ...) end
function tables.sort(t, less)
  sort(t, function(a, b) if less then return less(a, b) end return a < b end)
end

local redis = {sha1hex = sha1hex, LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3}
function redis.pcall(...)
  local arguments = {...}
  for i = 1, select('#', ...) do
    if type(arguments[i]) == 'number' then
      arguments[i] = format('%.17g', arguments[i])
    elseif type(arguments[i]) ~= 'string' then
      return {err = 'ERR Lua redis lib command arguments must be strings or integers'}
    end
  end
  check()
  return command(arguments)
end
local try = redis.pcall
function redis.call(...)
  local reply = try(...)
  if type(reply) == 'table' and reply.err then error(reply) end
  return reply
end
function redis.error_reply(text) return {err = text} end
function redis.status_reply(text) return {ok = text} end
function redis.replicate_commands() return true end
function redis.log() end

local function caught(ok, ...)
  check()
  if not ok and type((...)) == 'table' and type((...).err) == 'string' then return false, (...).err end
  return ok, ...
end

return pcall, setmetatable({
  assert = assert, error = error, ipairs = ipairs, next = next, pairs = pairs, rawequal = rawequal, rawget = rawget,
  rawset = rawset, select = select, tonumber = tonumber, tostring = tostring, type = type,
  math = math, string = string, table = tables, redis = redis,
  pcall = function(...) return caught(pcall(...)) end,
  unpack = function(t, from, to) return unpack(t, position(from or 1), position(to or #t)) end,
}, {
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name):sub(1, 128) .. "'", 2)
  end,
})
