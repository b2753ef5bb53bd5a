# More values for Milvus's chart on an IPv6-only network, where Milvus 2.3.5 would advertise 127.0.0.1.
extraEnv:
  - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
  - {name: ROOTCOORD_IP, value: "[$(POD_IP)]"}
  - {name: QUERYCOORD_IP, value: "[$(POD_IP)]"}
  - {name: PROXY_IP, value: "[$(POD_IP)]"}
  - {name: QUERYNODE_IP, value: "[$(POD_IP)]"}
  - {name: DATANODE_IP, value: "[$(POD_IP)]"}
  - {name: INDEXNODE_IP, value: "[$(POD_IP)]"}
