import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryOneTime;

/** Uses Curator's usual recipes with the ZooKeeper at the given address, and prints what each of them has done. */
public final class Recipes {
    private static final int WAIT_S = 60;

    private Recipes() {}

    public static void main(String[] arguments) throws Exception {
        try (var first = client(arguments[0]); var second = client(arguments[0])) {
            var held = new InterProcessMutex(first, "/curator/lock");
            var wanted = new InterProcessMutex(second, "/curator/lock");
            held.acquire();
            System.out.println("mutex while held: " + wanted.acquire(100, TimeUnit.MILLISECONDS));
            held.release();
            System.out.println("mutex afterwards: " + wanted.acquire(WAIT_S, TimeUnit.SECONDS));

            try (var follower = new LeaderLatch(second, "/curator/latch")) {
                try (var leader = new LeaderLatch(first, "/curator/latch")) {
                    leader.start();
                    System.out.println("first leads: " + leader.await(WAIT_S, TimeUnit.SECONDS));
                    follower.start();
                }
                System.out.println("second leads: " + follower.await(WAIT_S, TimeUnit.SECONDS));
            }

            var events = new LinkedBlockingQueue<String>();
            var inside = first.usingNamespace("curator/space");
            inside.create().forPath("/a");
            try (var cache = CuratorCache.build(second, "/curator/space/a")) {
                cache.listenable().addListener((type, old, now) -> events.add(type + " " + (now == null ? old : now).getPath()));
                cache.start();
                System.out.println(events.poll(WAIT_S, TimeUnit.SECONDS));
                inside.create().forPath("/a/b");
                System.out.println(events.poll(WAIT_S, TimeUnit.SECONDS));
                inside.setData().forPath("/a/b", new byte[] {1});
                System.out.println(events.poll(WAIT_S, TimeUnit.SECONDS));
                inside.delete().forPath("/a/b");
                System.out.println(events.poll(WAIT_S, TimeUnit.SECONDS));
            }
        }
    }

    private static CuratorFramework client(String address) {
        var client = CuratorFrameworkFactory.newClient(address, new RetryOneTime(100));
        client.start();
        return client;
    }
}
