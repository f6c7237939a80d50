package main

var redis = []mutant{
	{
		name: "redis/empty-reply-renews",
		bug:  "A pipeline whose error go-redis did not copy to its commands counts as a renewal.",
		pkg:  "./redisbackend", test: "TestSpoiledReplies/renew",
		edits: []edit{{
			file: "internal/redisnode/script.go",
			old:  `exec(ctx, p)`,
			new:  `_, _ = p.Exec(ctx)`,
		}, {
			file: "internal/redisnode/reply.go",
			old:  `case errors.Is(err, redis.Nil), err == nil && v == nil:`,
			new:  `case errors.Is(err, redis.Nil):`,
		}, {
			file: "redisbackend/lock.go",
			old:  `if errs[i] = confirmed(reply); errs[i] == nil {`,
			new: `if errs[i] = confirmed(reply); errs[i] == nil || errors.Is(errs[i], redisnode.ErrUnexpected) {
				errs[i] = nil`,
		}},
	},
}
