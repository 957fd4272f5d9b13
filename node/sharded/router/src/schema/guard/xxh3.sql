-- XXH3 (64 bits, seed 0, default secret), by the xxHash specification. It places the rows of databases from format
-- version 1. PostgreSQL has no unsigned integers, so a value is an int8 with the same bits.

CREATE FUNCTION quartet.xxh3_wrap(x numeric) RETURNS int8 LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE AS $$
BEGIN
  RETURN (x % 18446744073709551616 + 27670116110564327424) % 18446744073709551616 - 9223372036854775808;
END $$;

CREATE FUNCTION quartet.xxh3_unsigned(x int8) RETURNS numeric IMMUTABLE PARALLEL SAFE
  RETURN CASE WHEN x < 0 THEN x + 18446744073709551616 ELSE x END;

CREATE FUNCTION quartet.xxh3_right(x int8, bits int) RETURNS int8 IMMUTABLE PARALLEL SAFE
  RETURN (x >> bits) & ~(-1::int8 << (64 - bits));

CREATE FUNCTION quartet.xxh3_read(input bytea, start int, bytes int DEFAULT 8) RETURNS int8
LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE AS $$
DECLARE
  x int8 := 0;
BEGIN
  FOR i IN REVERSE bytes - 1 .. 0 LOOP
    x := (x << 8) | get_byte(input, start + i);
  END LOOP;
  RETURN x;
END $$;

-- The two halves of the 128-bit product, combined.
CREATE FUNCTION quartet.xxh3_fold(a int8, b int8) RETURNS int8 LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE AS $$
DECLARE
  product numeric := quartet.xxh3_unsigned(a) * quartet.xxh3_unsigned(b);
BEGIN
  RETURN quartet.xxh3_wrap(product) # quartet.xxh3_wrap(div(product, 18446744073709551616));
END $$;

CREATE FUNCTION quartet.xxh3_mix(input bytea, start int, secret bytea, secret_start int) RETURNS int8
LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE AS $$
BEGIN
  RETURN quartet.xxh3_fold(
    quartet.xxh3_read(input, start) # quartet.xxh3_read(secret, secret_start),
    quartet.xxh3_read(input, start + 8) # quartet.xxh3_read(secret, secret_start + 8));
END $$;

CREATE FUNCTION quartet.xxh3_avalanche(total numeric) RETURNS int8 LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE AS $$
DECLARE
  x int8 := quartet.xxh3_wrap(total);
BEGIN
  x := quartet.xxh3_wrap((x # quartet.xxh3_right(x, 37))::numeric * x'165667919E3779F9'::int8);
  RETURN x # quartet.xxh3_right(x, 32);
END $$;

-- Up to 16 bytes. The constants that are combined with the input are derived from the secret.
CREATE FUNCTION quartet.xxh3_short(input bytea, n int) RETURNS int8 LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE AS $$
DECLARE
  x int8;
  y int8;
BEGIN
  IF n > 8 THEN
    x := quartet.xxh3_read(input, 0) # x'6782737BEA4239B9'::int8;
    y := quartet.xxh3_read(input, n - 8) # x'AF56BC3B0996523A'::int8;
    RETURN quartet.xxh3_avalanche(n::numeric + quartet.xxh3_read(int8send(x), 0) + y + quartet.xxh3_fold(x, y));
  ELSIF n > 3 THEN
    x := ((quartet.xxh3_read(input, 0, 4) << 32) | quartet.xxh3_read(input, n - 4, 4)) # x'C73AB174C5ECD5A2'::int8;
    x := x # ((x << 49) | quartet.xxh3_right(x, 15)) # ((x << 24) | quartet.xxh3_right(x, 40));
    x := quartet.xxh3_wrap(x::numeric * x'9FB21C651E98DF25'::int8);
    x := quartet.xxh3_wrap((x # (quartet.xxh3_right(x, 35) + n))::numeric * x'9FB21C651E98DF25'::int8);
    RETURN x # quartet.xxh3_right(x, 28);
  ELSIF n = 0 THEN
    RETURN x'2D06800538D394C2'::int8;
  END IF;
  x := (get_byte(input, n / 2)::int8 * 16777216 + get_byte(input, 0) * 65536 + n * 256 + get_byte(input, n - 1))
    # x'87275A9B'::int8;
  x := quartet.xxh3_wrap(x::numeric * x'C2B2AE3D27D4EB4F'::int8);
  x := quartet.xxh3_wrap((x # quartet.xxh3_right(x, 29))::numeric * x'165667B19E3779F9'::int8);
  RETURN x # quartet.xxh3_right(x, 32);
END $$;

-- More than 240 bytes: stripes of 64 bytes, in blocks of 16 stripes. The last stripe ends with the input.
CREATE FUNCTION quartet.xxh3_long(input bytea, n int, secret bytea) RETURNS numeric
LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE AS $$
DECLARE
  lanes int8[] := ARRAY[x'C2B2AE3D'::int8, x'9E3779B185EBCA87'::int8, x'C2B2AE3D27D4EB4F'::int8,
    x'165667B19E3779F9'::int8, x'85EBCA77C2B2AE63'::int8, x'85EBCA77'::int8, x'27D4EB2F165667C5'::int8,
    x'9E3779B1'::int8];
  last int := (n - 1) / 64;
  total numeric := 0;
  x int8;
BEGIN
  FOR stripe IN 0 .. last LOOP
    FOR i IN 0 .. 7 LOOP
      x := quartet.xxh3_read(input, least(stripe * 64, n - 64) + 8 * i);
      lanes[(i # 1) + 1] := quartet.xxh3_wrap(lanes[(i # 1) + 1]::numeric + x);
      x := x # quartet.xxh3_read(secret, CASE WHEN stripe = last THEN 121 ELSE stripe % 16 * 8 END + 8 * i);
      lanes[i + 1] := quartet.xxh3_wrap(lanes[i + 1] + (x & 4294967295)::numeric * quartet.xxh3_right(x, 32));
    END LOOP;
    CONTINUE WHEN stripe % 16 < 15 OR stripe = last;
    FOR i IN 1 .. 8 LOOP
      x := lanes[i] # quartet.xxh3_right(lanes[i], 47) # quartet.xxh3_read(secret, 120 + 8 * i);
      lanes[i] := quartet.xxh3_wrap(x::numeric * x'9E3779B1'::int8);
    END LOOP;
  END LOOP;
  FOR i IN 0 .. 3 LOOP
    total := total + quartet.xxh3_fold(
      lanes[2 * i + 1] # quartet.xxh3_read(secret, 11 + 16 * i), lanes[2 * i + 2] # quartet.xxh3_read(secret, 19 + 16 * i));
  END LOOP;
  RETURN total;
END $$;

-- The hash of a text, from 0 to 2^64 - 1.
CREATE FUNCTION quartet.xxh3(key text) RETURNS numeric LANGUAGE plpgsql IMMUTABLE STRICT PARALLEL SAFE AS $$
DECLARE
  input bytea := convert_to(key, 'UTF8');
  n int := length(input);
  secret CONSTANT bytea := '\xb8fe6c3923a44bbe7c01812cf721ad1cded46de9839097db7240a4a4b7b3671fcb79e64eccc0e578825ad07dccff7221'
    'b8084674f743248ee03590e6813a264c3c2852bb91c300cb88d0658b1b532ea371644897a20df94e3819ef46a9deacd8'
    'a8fa763fe39c343ff9dcbbc7c70b4f1d8a51e04bcdb45931c89f7ec9d9787364eac5ac8334d3ebc3c581a0fffa1363eb'
    '170ddd51b7f0da49d316552629d4689e2b16be587d47a1fc8ff8b8d17ad031ce45cb3a8f95160428afd7fbcabb4b407e';
  total numeric := n::numeric * x'9E3779B185EBCA87'::int8;
  x int8;
BEGIN
  IF n > 240 THEN
    total := total + quartet.xxh3_long(input, n, secret);
  ELSIF n > 128 THEN
    FOR i IN 0 .. n / 16 - 1 LOOP
      total := total + quartet.xxh3_mix(input, 16 * i, secret, CASE WHEN i < 8 THEN 16 * i ELSE 16 * (i - 8) + 3 END);
      IF i = 7 THEN
        total := quartet.xxh3_avalanche(total);
      END IF;
    END LOOP;
    total := total + quartet.xxh3_mix(input, n - 16, secret, 119);
  ELSIF n > 16 THEN
    FOR i IN 0 .. (n - 1) / 32 LOOP
      total := total + quartet.xxh3_mix(input, 16 * i, secret, 32 * i)
        + quartet.xxh3_mix(input, n - 16 * (i + 1), secret, 32 * i + 16);
    END LOOP;
  END IF;
  x := CASE WHEN n > 16 THEN quartet.xxh3_avalanche(total) ELSE quartet.xxh3_short(input, n) END;
  RETURN quartet.xxh3_unsigned(x);
END $$;
