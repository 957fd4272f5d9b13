-- Returns the library `string`, with limits for its patterns. See sandbox.lua.
local check = ...
local find, gsub, rep, sub = string.find, string.gsub, string.rep, string.sub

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
    repeats = count(pattern, '%%[b%d]') + (sub(pattern, 1, 1) == anchor and 0 or 1)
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

local match, gmatch = string.match, string.gmatch
string.dump, string.gfind = nil, nil
function string.find(s, p, from, plain) limit(s, p, plain, '^') return find(s, p, from, plain) end
function string.match(s, p, from) limit(s, p, false, '^') return match(s, p, from) end
function string.gmatch(s, p) limit(s, p, false) return gmatch(s, p) end
function string.gsub(s, p, with, n) limit(s, p, false, '^', with) return gsub(s, p, with, n) end
function string.rep(s, n) return s == '' and '' or rep(s, n) end

return string
