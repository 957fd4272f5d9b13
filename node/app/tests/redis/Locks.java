import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Lock;
import org.redisson.Redisson;
import org.redisson.api.RLock;
import org.redisson.client.RedisException;
import org.redisson.config.Config;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.integration.redis.util.RedisLockRegistry;

/** Takes locks at the first line of input. At the second one, all members have crashed. */
public class Locks {
    static void run(int port) throws Exception {
        System.in.read();
        Lock held = spring(port);
        RLock ofRedisson = redisson(port);
        check(held.tryLock() && ofRedisson.tryLock(0, 1, TimeUnit.HOURS));
        System.out.println("progress");

        System.in.read();
        RLock other = redisson(port);
        check(!other.tryLock() && !spring(port).tryLock());
        held.unlock();
        check(spring(port).tryLock());
        try {
            ofRedisson.unlock();
            check(false);
        } catch (RedisException error) {
            // Its script has several keys, and publishes a message.
            check(error.toString().contains("at most one key") || error.toString().contains("not allowed from script"));
            check(!other.tryLock());
        }
        System.out.println("progress");
    }

    static Lock spring(int port) {
        var factory = new LettuceConnectionFactory("127.0.0.1", port);
        factory.afterPropertiesSet();
        return new RedisLockRegistry(factory, "shop", 3600_000).obtain("report");
    }

    static RLock redisson(int port) {
        var config = new Config();
        config.useSingleServer().setAddress("redis://127.0.0.1:" + port);
        return Redisson.create(config).getLock("orders");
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
