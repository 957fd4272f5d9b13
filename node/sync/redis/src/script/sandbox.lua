-- Returns a function that calls a script, the metatable of strings until their library is open, and the only globals
-- that the script sees.
--
-- The limits on steps and time are checked between steps of Lua. So no function in C that a script can reach may run
-- for long, and no script may catch the error of a limit.
local command, check, sha1hex, open = ...

local function position(number)
  number = tonumber(number)
  if not (number and number >= 0 and number <= 2 ^ 24) then error('position out of range', 0) end
  return number - number % 1
end

-- Opening the libraries takes longer than most scripts run, so each is opened at its first use.
local opened = {}
local function library(name)
  opened[name] = opened[name] or {open(name, check, position)}
  return unpack(opened[name])
end

local redis = {sha1hex = sha1hex, LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3}
function redis.pcall(...)
  local arguments = {...}
  for i = 1, select('#', ...) do
    local argument = arguments[i]
    if type(argument) == 'number' then
      local is_short_integer = argument % 1 == 0 and -1e14 < argument and argument < 1e14
      arguments[i] = is_short_integer and tostring(argument) or select(2, library('string'))('%.17g', argument)
    elseif type(argument) ~= 'string' then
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

local of_strings = {__index = function(_, name) return library('string')[name] end}

return pcall, of_strings, setmetatable({
  assert = assert, error = error, ipairs = ipairs, next = next, pairs = pairs, rawequal = rawequal, rawget = rawget,
  rawset = rawset, select = select, tonumber = tonumber, tostring = tostring, type = type, redis = redis,
  pcall = function(...) return caught(pcall(...)) end,
  unpack = function(t, from, to) return unpack(t, position(from or 1), position(to or #t)) end,
}, {
  __index = function(globals, name)
    if name == 'math' or name == 'string' or name == 'table' then
      globals[name] = library(name)
      return globals[name]
    end
    error("Script attempted to access nonexistent global variable '" .. tostring(name):sub(1, 128) .. "'", 2)
  end,
})
