import org.springframework.cache.Cache;
import org.springframework.data.redis.RedisSystemException;
import org.springframework.data.redis.cache.RedisCacheManager;
import org.springframework.data.redis.cache.RedisCacheWriter;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.data.redis.core.RedisTemplate;
import org.springframework.data.redis.serializer.RedisSerializer;
import org.springframework.session.Session;
import org.springframework.session.SessionRepository;
import org.springframework.session.data.redis.RedisSessionRepository;

/** Spring Cache and Spring Session, with the classes that Spring Boot chooses. */
public class Spring {
    static void run(int port) throws Exception {
        var factory = new LettuceConnectionFactory("127.0.0.1", port);
        factory.afterPropertiesSet();
        // By default, Spring Cache does not wait for its writes, so the test would not see their errors.
        var writer = RedisCacheWriter.create(factory, options -> options.immediateWrites());
        var cache = RedisCacheManager.builder(writer).build().getCache("books");
        switch (System.getenv("STEP")) {
            case "commands" -> useCommands(cache);
            // The other steps have a room of 512 KiB, which holds about 400 pages.
            case "almost full" -> check(fill(cache, 340) == 340);
            case "full" -> check(fill(cache, 3000) < 500);
            case "evictable" -> check(fill(cache, 3000) == 3000 && cache.get(0) == null && cache.get(2999) != null);
            default -> check(false);
        }
        useSession(factory);
    }

    /** Returns how many pages were cached before the first OOM. */
    static int fill(Cache cache, int pages) {
        for (int page = 0; page < pages; page++) {
            try {
                cache.put(page, "x".repeat(1000));
            } catch (RedisSystemException error) {
                check(error.getCause().getMessage().startsWith("OOM"));
                return page;
            }
        }
        return pages;
    }

    static void useCommands(Cache cache) throws Exception {
        cache.put(1, "a");
        check(cache.get(1, () -> "b").equals("a") && cache.get(2, () -> "b").equals("b"));
        check(cache.putIfAbsent(3, "c") == null && cache.putIfAbsent(3, "d").get().equals("c"));
        cache.evict(1);
        check(cache.get(1) == null && cache.retrieve(2).get() != null);
        cache.clear();
        check(cache.get(2) == null && cache.get(3) == null);
    }

    static void useSession(LettuceConnectionFactory factory) {
        var template = new RedisTemplate<String, Object>();
        template.setConnectionFactory(factory);
        template.setKeySerializer(RedisSerializer.string());
        template.setHashKeySerializer(RedisSerializer.string());
        template.afterPropertiesSet();
        SessionRepository<? extends Session> sessions = new RedisSessionRepository(template);
        String id = logIn(sessions);
        check(template.getExpire("spring:session:sessions:" + id) > 1000);
        sessions.deleteById(id);
        check(sessions.findById(id) == null);
    }

    static <S extends Session> String logIn(SessionRepository<S> sessions) {
        S session = sessions.createSession();
        session.setAttribute("cart", "book");
        sessions.save(session);
        String before = session.getId();
        session = sessions.findById(before);
        String after = session.changeSessionId();
        session.setAttribute("user", "ada");
        sessions.save(session);
        session = sessions.findById(after);
        check("book".equals(session.getAttribute("cart")) && "ada".equals(session.getAttribute("user")));
        check(sessions.findById(before) == null);
        return after;
    }

    static void check(boolean holds) {
        if (!holds) throw new AssertionError();
    }

    public static void main(String[] ports) {
        try {
            run(Integer.parseInt(ports[0]));
            System.exit(0);
        } catch (Throwable error) {
            error.printStackTrace();
            System.exit(1);
        }
    }
}
