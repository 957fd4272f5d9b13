# Every built-in type × arrays and domains × the kinds of table. Each script has all the ways in which a value travels.
sample: 2
script: |
  <type.define>
  <shape.define>
  CREATE TABLE <t> (k int PRIMARY KEY, v <shape.type>, id <type.serial>) \; CREATE TABLE plain (k int, v <shape.type>)
  <style>
  INSERT INTO <t> VALUES (1, <a>, 0), (11, <b>, 0), (21, NULL, 0) RETURNING *
  INSERT INTO <t> VALUES (2, <b>), (12, <a>) RETURNING *
  INSERT INTO <t> SELECT 13, <a>, 0 RETURNING *
  INSERT INTO <t> VALUES (abs(-1014), <a>, 0) RETURNING *
  INSERT INTO <t> VALUES (4, $1, 0), (14, $2, 0) RETURNING * \bind SELECT <b>, <a>
  INSERT INTO <t> VALUES (5, $1), (15, $2) RETURNING * \bind SELECT <b>, <a>
  <binary> INSERT INTO <t> VALUES (16, $1) RETURNING * \bind_binary SELECT <a>::<shape.base>
  COPY <t> FROM STDIN \data COPY (VALUES (7, <b>, 0), (17, <a>, 0)) TO STDOUT
  COPY <t> (k, v) FROM STDIN CSV \data COPY (VALUES (8, <b>), (18, <a>)) TO STDOUT CSV
  <binary> COPY <t> (k, v) FROM STDIN BINARY \data COPY (SELECT 19, <a>::<shape.base>) TO STDOUT BINARY
  COPY <t> TO STDOUT
  SELECT k, v FROM <t> ORDER BY k
  <binary> SELECT k, v FROM <t> ORDER BY k \binary
  <type.sorted> SELECT k, v FROM <t> ORDER BY v DESC, k LIMIT 12
  <type.sorted> SELECT v, count(*) FROM <t> GROUP BY v
  <type.sorted> SELECT DISTINCT v FROM <t>
  <type.sorted> SELECT count(DISTINCT v) FROM <t>
  <type.sorted> SELECT k FROM <t> WHERE v = $1::<shape.type> ORDER BY k \bind SELECT <a>
  SELECT a.k, b.v, pg_typeof(b.v), to_json(b) FROM <t> a JOIN <t> b ON b.k = a.k + 10
  SELECT a FROM <t> a ORDER BY k
  INSERT INTO plain SELECT k, v FROM <t> RETURNING *
  INSERT INTO <t> SELECT k + 2000, v, 0 FROM plain RETURNING *
  UPDATE <t> a SET v = b.v FROM <t> b WHERE b.k = a.k - 10 RETURNING a.*
  UPDATE <t> SET v = <a> WHERE k IN (SELECT k + 10 FROM plain) RETURNING *
  INSERT INTO <t> VALUES (11, <b>) ON CONFLICT (k) DO UPDATE SET v = excluded.v RETURNING *
limits: [this INSERT with the type of column, no binary output function]

t: [range1, ref]
a: "'<shape.a>'"
b: "'<shape.b>'"
binary: <type.binary><shape.binary>
style:
  default: ''
  lossy: SET extra_float_digits = -3 \; SET DateStyle = 'SQL, DMY' \; SET IntervalStyle = sql_standard \; SET TimeZone = 'Asia/Kolkata'
shape:
  plain: {type: <type>, base: <type>, a: <type.a>, b: <type.b>}
  domain: {define: CREATE DOMAIN d AS <type>, type: d, base: <type>, a: <type.a>, b: <type.b>}
  array: {type: '<type>[]'}
  domain of an array: {define: 'CREATE DOMAIN d AS <type>[]', type: d}
  array of a domain: {define: CREATE DOMAIN d AS <type>, type: 'd[]', binary: '--'}
shape.define: ''
shape.base: <type>[]
shape.a: '[0:0]={"<type.element>"}'
shape.b: '{{"<type.b>"}}'
shape.binary: ''

# `a` and `b` are two values, and `element` is `a` in an array. `--` leaves out the lines that need an order, or a binary
# form that is the same on all servers.
type:
  bool: {a: 'yes', b: 'f'}
  '"char"': {a: '\101', b: 'abc', element: '\\101'}
  name: {a: 'Abc def', b: 'NULL'}
  int2: {a: ' -32768', b: '7'}
  int4: {a: '+007', b: '-2147483648'}
  int8: {a: '9223372036854775807', b: '-1'}
  oid: {a: '4294967295', b: '7'}
  float4: {a: '1.2345678', b: '-0'}
  float8: {a: '0.30000000000000004', b: 'NaN'}
  numeric: {a: '1.500', b: '-Infinity'}
  numeric(5,2): {a: '1.005', b: 'NaN'}
  numeric(3,-2): {a: '1250', b: '-49'}
  money: {a: '$1,000.005', b: '-2'}
  text: {a: ' é, {x}\ ', b: '', element: ' é, {x}\\ '}
  varchar: {a: 'b ', b: 'NULL'}
  varchar(3): {a: 'abc   ', b: 'é'}
  bpchar: {a: 'abc ', b: 'b'}
  char: {a: 'b  ', b: 'é'}
  char(4): {a: 'ab', b: 'abcd  '}
  bytea: {a: '\x00ff5c', b: '', element: '\\x00ff5c'}
  bit: {a: '1', b: '0'}
  bit(4): {a: 'xA', b: '0011'}
  varbit: {a: '101', b: ''}
  varbit(5): {a: '101', b: '00000'}
  date: {a: '0044-03-15 BC', b: '01/02/2020'}
  time: {a: '24:00', b: '1:02:03.456789'}
  time(1): {a: '23:59:59.96', b: '1:02:03.44'}
  timetz: {a: '12:00+05:45', b: '1:02:03.456789'}
  timetz(0): {a: '12:00:00.6-03', b: '1:02'}
  timestamp: {a: '2020-01-02 03:04:05.678912+09', b: 'infinity'}
  timestamp(0): {a: '2020-12-31 23:59:59.6', b: 'epoch'}
  timestamptz: {a: '1880-01-02 03:04:05.678912', b: '2020-06-01 12:00+09'}
  timestamptz(2): {a: '2020-01-02 03:04:05.678', b: '-infinity'}
  interval: {a: '-1 2:03:04', b: '1 year -2 days 0.000001 s'}
  interval(1): {a: '30.26', b: 'P1Y2M'}
  interval year: {a: '30', b: '14 months'}
  interval month: {a: '30', b: '1-2'}
  interval day: {a: '30', b: '1 2:03'}
  interval hour: {a: '30', b: '1 2:03'}
  interval minute: {a: '30', b: '1:02:03'}
  interval second(1): {a: '30.26', b: '1:02'}
  interval year to month: {a: '30', b: '-1-2'}
  interval day to hour: {a: '30', b: '1 2:03'}
  interval day to minute: {a: '30', b: '1 2:03'}
  interval day to second(0): {a: '30.6', b: '1 2:03'}
  interval hour to minute: {a: '30', b: '1:02'}
  interval hour to second: {a: '30', b: '1:02'}
  interval minute to second: {a: '30', b: '1:02'}
  uuid: {a: 'A0EEBC999C0B4EF8BB6D6BB9BD380A11', b: '00000000-0000-0000-0000-000000000001'}
  inet: {a: '10.0.0.1', b: '::1/64'}
  cidr: {a: '10.1', b: '9.0.0.0/8'}
  macaddr: {a: '0800.2b01.0203', b: '00:00:00:00:00:01'}
  macaddr8: {a: '08:00:2b:01:02:03', b: '00:00:00:00:00:00:00:01'}
  json: {a: '{"b": 1 ,"b": 2}', b: 'null', element: '{\"b\": 1 ,\"b\": 2}', sorted: '--'}
  jsonb: {a: '{"b": 1.0}', b: 'null', element: '{\"b\": 1.0}'}
  jsonpath: {a: '$.a[*] ? (@ > 1)', b: 'strict $', sorted: '--'}
  xml: {a: '<A>é</A>', b: 'text <B/>', sorted: '--'}
  tsvector: {a: 'b:2A a:1', b: 'c'}
  tsquery: {a: 'a & !b', b: 'c:*'}
  point: {a: '0.30000000000000004,2', b: '(3,4)', sorted: '--'}
  line: {a: '{1,2,3}', b: '(0,0),(1,1)', sorted: '--'}
  lseg: {a: '0,0,1,1', b: '1,2,3,4', sorted: '--'}
  box: {a: '0,0,1,1', b: '1,4,3,2', sorted: '--'}
  path: {a: '[(0,0),(1,1)]', b: '1,2,3,4', sorted: '--'}
  polygon: {a: '0,0,1,1,2,0', b: '1,2', sorted: '--'}
  circle: {a: '0,0,1', b: '1,2,3', sorted: '--'}
  int4range: {a: '(1,5]', b: 'empty'}
  int8range: {a: '(,5]', b: '[1,)'}
  numrange: {a: '(1.50,2]', b: '(,)'}
  daterange: {a: '[01/02/2020,infinity]', b: 'empty'}
  tsrange: {a: '[2020-01-02 03:04,)', b: 'empty'}
  tstzrange: {a: '[2020-01-02 03:04,)', b: 'empty'}
  int4multirange: {a: '{[1,2],[3,4]}', b: '{}'}
  int8multirange: {a: '{[1,2],[7,)}', b: '{}'}
  nummultirange: {a: '{[1.0,2]}', b: '{}'}
  datemultirange: {a: '{[01/02/2020,)}', b: '{}'}
  tsmultirange: {a: '{[2020-01-02 03:04,)}', b: '{}'}
  tstzmultirange: {a: '{[2020-01-02 03:04,)}', b: '{}'}
  int2vector: {a: '2 1', b: '1'}
  oidvector: {a: '2 1', b: '1'}
  tid: {a: '(10,1)', b: '(9,2)'}
  xid: {a: '10', b: '9', sorted: '--'}
  xid8: {a: '18446744073709551615', b: '9'}
  cid: {a: '10', b: '9', sorted: '--'}
  pg_lsn: {a: '10/0', b: '9/ff'}
  pg_snapshot: {a: '10:20:14', b: '3:3:', sorted: '--'}
  txid_snapshot: {a: '10:20:14', b: '3:3:', sorted: '--'}
  refcursor: {a: 'b', b: 'a', sorted: '--'}
  # Refused beside a serial. Like any failed INSERT, that uses up a value.
  aclitem: {serial: int, a: 'app=r/app', b: '=w/app', sorted: '--', binary: '--'}
  regclass: {a: '<t>', b: 'pg_class', binary: '--'}
  regtype: {a: '<t>', b: 'int4', binary: '--'}
  regnamespace: {a: 'public', b: 'pg_catalog', binary: '--'}
  regrole: {a: 'app', b: 'pg_monitor', binary: '--'}
  regproc: {a: 'own', b: 'pi', binary: '--', define: 'CREATE FUNCTION own() RETURNS int RETURN 1'}
  regprocedure: {a: 'own()', b: 'abs(int)', binary: '--', define: 'CREATE FUNCTION own() RETURNS int RETURN 1'}
  regoper: {a: '@#', b: '0', binary: '--', define: 'CREATE OPERATOR @# (RIGHTARG = int, FUNCTION = int4abs)'}
  regoperator: {a: '@#(NONE,int)', b: '+(int,int)', binary: '--', define: 'CREATE OPERATOR @# (RIGHTARG = int, FUNCTION = int4abs)'}
  regcollation: {a: 'own', b: 'ucs_basic', binary: '--', define: 'CREATE COLLATION own FROM "C"'}
  regconfig: {a: 'own', b: 'simple', binary: '--', define: 'CREATE TEXT SEARCH CONFIGURATION own (COPY = simple)'}
  regdictionary: {a: 'own', b: 'simple', binary: '--', define: 'CREATE TEXT SEARCH DICTIONARY own (TEMPLATE = simple)'}
  mood: {a: 'glad', b: 'sad', binary: '--', define: "CREATE TYPE mood AS ENUM ('sad', 'glad')"}
  pair: {a: '(30,<t>)', b: '(,)', binary: '--', define: 'CREATE TYPE pair AS (a interval day, b regclass)'}
type.define: ''
type.serial: serial
type.element: <type.a>
type.sorted: ''
type.binary: ''
without_input:
  [gtsvector, pg_node_tree, pg_ndistinct, pg_dependencies, pg_mcv_list, pg_brin_bloom_summary, pg_brin_minmax_multi_summary]
