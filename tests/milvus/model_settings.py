"""Settings with which segments fill, age, merge and are deleted within the minutes of a model test."""
SEGMENT_MEGABYTES = 1

# For either DataCoord.
DATACOORD = {
    "dataCoord.segment.maxSize": SEGMENT_MEGABYTES,
    "dataCoord.segment.maxLife": 10,
    "dataCoord.compaction.global.interval": 3,
    "dataCoord.compaction.check.interval": 1,
    "dataCoord.gc.interval": 2,
    "dataCoord.gc.dropTolerance": 8,
    # As with the defaults, dropped data is deleted before orphans of the same age.
    "dataCoord.gc.missingTolerance": 30,
}
REPLICAS = {**DATACOORD, "dataCoord.gc.scanInterval": "5s", "quorate.gc.condemnGrace": 5}
# The tolerances must exceed the time that Milvus takes to write or load a segment.
PATIENT_REPLICAS = {
    **REPLICAS,
    "dataCoord.gc.dropTolerance": 60,
    "dataCoord.gc.missingTolerance": 120,
    "dataCoord.gc.scanInterval": "30s",
    "quorate.gc.condemnGrace": 30,
}
MILVUS = {
    "rootCoord.dmlChannelNum": 2,
    "indexNode.scheduler.buildParallel": 4,
    "dataNode.segment.syncPeriod": 8,
    # Query nodes must follow compactions before the inputs are deleted.
    "queryCoord.UpdateNextTargetInterval": 2,
    "queryCoord.NextTargetSurviveTime": 10,
    "queryCoord.checkChannelInterval": 300,
    "queryCoord.checkSegmentInterval": 300,
}
