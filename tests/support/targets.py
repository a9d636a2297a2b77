"""The words by which a drill can name its target."""

from holdfast.testing.drills.faults import targets

TARGET_WORDS = (*targets._LEADER_TARGETS, *targets._FOLLOWER_TARGETS, *targets._RESOLVERS)
